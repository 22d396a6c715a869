// The first node has all data, and the others forward to it. With an argument, they answer by
// themselves if it does not respond.
const net = require("node:net");
const readline = require("node:readline");

const data = new Map();

function apply(line) {
  const [, key, value] = line.trim().split(" ");
  if (value === undefined) return `${data.get(key) ?? "NIL"}\n`;
  data.set(key, value);
  return "OK\n";
}

function forward(line) {
  return new Promise((resolve) => {
    const peer = net.connect({ host: "n1", port: 7000, timeout: 300 });
    const finish = (reply) => {
      peer.destroy();
      resolve(reply);
    };
    peer.on("data", finish);
    for (const event of ["error", "timeout", "close"]) peer.on(event, () => finish(null));
    peer.write(`${line}\n`);
  });
}

function serve(client) {
  const lines = readline.createInterface({ input: client });
  for (const source of [client, lines]) source.on("error", () => client.destroy());
  lines.on("line", async (line) => {
    const reply = process.env.NODE === "n1" ? apply(line) : await forward(line);
    if (reply !== null) client.write(reply);
    else if (process.argv.length > 2) client.write(apply(line));
    else client.destroy();
  });
}

net.createServer(serve).listen(7000);
