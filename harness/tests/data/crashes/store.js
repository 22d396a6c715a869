// Crashes in the way that the first argument selects. The second is a value that varies.
const state = {};

async function apply(way, value) {
  if (way === 0) throw new RangeError(`entry ${value} of n${value} is bad`);
  if (way === 1) return state.log.length;
  if (way === 2) return state.peers.length;
  if (way === 3) require("assert").strictEqual(value, 0);
  if (way === 4) require("fs").readFileSync(`${__dirname}/${value}`);
  if (way === 5) setTimeout(() => { throw "no quorum"; });
  if (way === 6) setTimeout(() => { throw "no leader"; });
}

apply(...process.argv.slice(2).map(Number));
