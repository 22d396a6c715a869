// The time axis: one canvas, one scale, every lane drawn from the same stretch of time.
// What stands where is decided in axis/mod.rs; here a time becomes a place.
// Text of the run reaches the page by `textContent` and `fillText` alone.
'use strict';
const LEFT = 104, RIGHT = 14, STRIP = 34; // beside the time, and height of the whole run on top
const SINGLE = 12000; // up to so many operations in view are drawn one by one
const OUTCOMES = ['ok', 'failed', 'unknown'];
const find = (id) => document.getElementById(id);
const axis = JSON.parse(find('axis').textContent);
const [canvas, cursor, tip, said] = ['lanes', 'cursor', 'tip', 'said'].map(find);
const pen = canvas.getContext('2d');
const view = { from: 0, to: axis.length }, ops = {};
let colors, width, picked = -1, flag = -1, drag = null, frame = 0, rest = 0;

// The operations: columns.rs says what stands where.
async function unpack() {
  const text = atob(find('operations').textContent), packed = new Uint8Array(text.length);
  for (let i = 0; i < packed.length; i++) packed[i] = text.charCodeAt(i);
  const stream = new Blob([packed]).stream().pipeThrough(new DecompressionStream('deflate'));
  const bytes = new Uint8Array(await new Response(stream).arrayBuffer());
  if (bytes.length !== axis.bytes) throw new Error(`${bytes.length} of ${axis.bytes} bytes`);
  const n = axis.drawn, column = (place) => bytes.subarray(place * n, (place + 1) * n);
  const [latency, kind, low, high, byClient] = [0, 1, 2, 3, 4].map(column);
  let place = 5 * n;
  const deltas = () => {
    const values = new Float64Array(n);
    for (let i = 0, value = 0; i < n; i++) {
      let scale = 1;
      for (; bytes[place] > 127; scale *= 128) value += (bytes[place++] & 127) * scale;
      values[i] = value += bytes[place++] * scale;
    }
    return values;
  };
  Object.assign(ops, { n, latency, kind, at: deltas(), number: deltas() });
  ops.told = place < bytes.length && new TextDecoder().decode(bytes.subarray(place)).split('\n');
  ops.outcome = kind.map((byte) => (byte % 6) >> 1);
  ops.client = new Uint16Array(n).map((_, i) => low[i] | (high[i] << 8));
  const next = new Uint32Array(axis.clients.length + 1);
  for (let i = 0; i < n; i++) next[ops.client[i] + 1]++;
  for (let client = 1; client < next.length; client++) next[client] += next[client - 1];
  const part = (use) => new Float32Array(n).map((_, i) => Math.min(0.999, Math.max(0, use(i))));
  ops.longest = 10 * 10 ** (latency.reduce((a, b) => (a > b ? a : b), 0) / 32);
  ops.row = { // how far down in each lane, as a part of its height
    throughput: new Float32Array(n),
    latency: part((i) => (191.5 - latency[i]) / 160) // from 10 s to 0.1 ms
      .map((row, i) => (ops.outcome[i] > 1 ? -1 : row)), // an unknown outcome has none
    availability: part((i) => (byClient[next[ops.client[i]]++] + 0.5) / axis.n_nodes),
    clients: part((i) => (ops.client[i] + 0.5) / axis.clients.length),
  };
}
const took = (i) => 10 * 10 ** (ops.latency[i] / 32);
function first(time) { // operation at or after this time
  let from = 0;
  for (let step = 2 ** 22; step >= 1; step /= 2) if (ops.at[from + step - 1] < time) from += step;
  return from;
}

// Scale, words and marks.
const plot = () => width - LEFT - RIGHT;
const x = (time) => LEFT + ((time - view.from) / (view.to - view.from)) * plot();
const clip = (time) => Math.min(width - RIGHT, Math.max(LEFT, x(time)));
const timeAt = (px) => view.from + ((px - LEFT) / plot()) * (view.to - view.from);
const count = (number) => String(Math.round(number)).replace(/\B(?=(\d{3})+$)/g, '\u202f');
const seconds = (at, digits) => `${((axis.origin + at) / 1e6).toFixed(digits)} s`;
const rounded = (number) => +number.toPrecision(2);
const lasted = (us) => (us < 995e3 ? `${rounded(us / 1e3)} ms` : `${rounded(us / 1e6)} s`);
function write(text, px, py, color, align = 'left', weight = 400) {
  pen.font = `${weight} 11.5px system-ui, sans-serif`;
  [pen.textAlign, pen.textBaseline, pen.fillStyle] = [align, 'middle', colors[color]];
  pen.fillText(text, px, py);
}
function fill(color, px, py, wide, high, alpha = 1) {
  [pen.fillStyle, pen.globalAlpha] = [colors[color], alpha];
  pen.fillRect(px, py, wide, high);
  pen.globalAlpha = 1;
}
const shade = (ink, from, to, alpha) => fill(ink, from, STRIP + 24, to - from, axis.height, alpha);
// Counts by outcome, for each column of some pixels and each row of a lane.
function counted(lane, size, rows, [from, to]) {
  const columns = Math.ceil(plot() / size) + 1, sums = new Float64Array(columns * rows * 3);
  const scale = plot() / size / (view.to - view.from), start = view.from;
  const { at, outcome, kind } = ops, row = ops.row[lane.draws], [rare, usual] = axis.weights;
  for (let i = from; i < to; i++) {
    const cell = ((row[i] * rows) | 0) * columns + (((at[i] - start) * scale) | 0);
    sums[cell * 3 + outcome[i]] += kind[i] & 1 ? usual : rare;
  }
  return { columns, sums };
}
// A cell for each of them; `tone` says for which outcome it speaks, and how strongly.
function heat(lane, size, rows, range, tone) {
  const { columns, sums } = counted(lane, size, rows, range), wide = (columns - 1) * size;
  const image = new ImageData(columns, rows), pixels = new Uint32Array(image.data.buffer);
  const inks = OUTCOMES.map((ink) => parseInt(colors[ink].match(/\w\w/g).reverse().join(''), 16));
  const most = Math.log1p(sums.reduce((a, b) => (a > b ? a : b), 1));
  for (let cell = 0, at = 0; cell < pixels.length; cell++, at += 3) {
    const ok = sums[at], failed = sums[at + 1], unknown = sums[at + 2];
    if (!(ok || failed || unknown)) continue;
    const [outcome, alpha] = tone(ok, failed, unknown, Math.log1p(ok) / most);
    pixels[cell] = ((255 * alpha) << 24) | inks[outcome];
  }
  const small = new OffscreenCanvas(columns, rows);
  small.getContext('2d').putImageData(image, 0, 0);
  pen.imageSmoothingEnabled = false;
  pen.drawImage(small, 0, 0, columns - 1, rows, LEFT, lane.top, wide, lane.height);
}
// A single operation that failed or is unknown wins its cell.
const rarest = (ok, failed, unknown, share) => (
  unknown ? [2, 1] : failed ? [1, 1] : [0, 0.25 + 0.65 * share * share]);
const draws = {
  throughput(lane, range) {
    const { columns, sums } = counted(lane, 3, 1, range), { top, height } = lane;
    const all = (sum, at) => (at % 3 ? 0 : sum + sums[at + 1] + sums[at + 2]);
    const most = Math.max(1, ...sums.map(all));
    const perSecond = (most * plot() * 1e6) / 3 / (view.to - view.from);
    write(count(perSecond), LEFT - 8, top + 5, 'ink-2', 'right');
    for (let column = 0; column < columns - 1; column++) {
      let y = top + height;
      OUTCOMES.forEach((color, outcome) => {
        const sum = sums[column * 3 + outcome];
        const tall = Math.max(outcome ? 1.5 : 0, (sum / most) * height);
        if (sum) fill(color, LEFT + column * 3, y -= tall, 2.6, tall, outcome ? 1 : 0.6);
      });
    }
  },
  latency: (lane, range, few) => heat(lane, few ? 4 : 2, few ? 40 : 150, range, rarest),
  availability(lane, range) {
    heat(lane, 4, axis.n_nodes, range, (ok, failed, unknown) => {
      const share = (failed + unknown) / (ok + failed + unknown);
      return share > 0.01 ? [unknown ? 2 : 1, 0.4 + 0.6 * share] : [0, 0.4];
    });
  },
  clients(lane, range, few) {
    const rows = Math.min(axis.clients.length, lane.height), each = lane.height / rows;
    if (!few) return heat(lane, 2, rows, range, rarest);
    for (let i = first(view.from - ops.longest); i < range[1]; i++) {
      const left = clip(ops.at[i]), wide = clip(ops.at[i] + took(i)) - left;
      const color = i === picked ? 'ink' : OUTCOMES[ops.outcome[i]];
      const y = lane.top + ops.row.clients[i] * lane.height - each / 2;
      if (wide) fill(color, left, y, Math.max(1, wide - 0.5), each * 0.85);
    }
  },
};
function drawBar({ from, to, y, height, color, label = '' }, written) {
  if (to < view.from || from > view.to) return;
  const left = clip(from), wide = clip(to) - left, middle = y + height / 2;
  fill(color, left, y, Math.max(2, wide), height);
  if (from === to && label) { // a moment has its label beside it, unless another is there
    const end = left + 14 + label.length * 7;
    if (written.some((it) => it.y === y && it.left < end && left < it.end)) return;
    written.push({ y, left, end });
    write(label, left + 7, middle, color, 'left', 600);
  }
  const letters = Math.floor((wide - 8) / 6.6), inside = color === 'line' ? 'ink' : 'panel';
  if (letters < 2 || height < 11) return;
  const short = label.length > letters ? `${label.slice(0, letters - 1)}…` : label;
  write(short, left + 5, middle, inside, 'left', 600);
}
function drawTop() {
  const at = (time) => LEFT + (time / axis.length) * plot(), part = plot() / axis.counts.length;
  const most = Math.max(1, ...axis.counts.map(([ok]) => ok));
  axis.counts.forEach(([ok, failed, unknown], i) => {
    fill('ok', LEFT + i * part, STRIP * (1 - ok / most), part, (STRIP * ok) / most, 0.5);
    if (failed + unknown) fill(OUTCOMES[unknown ? 2 : 1], LEFT + i * part, STRIP - 3, part, 3);
  });
  pen.strokeStyle = colors.ink;
  pen.strokeRect(at(view.from), 0.5, Math.max(3, at(view.to) - at(view.from)), STRIP);
  const gap = (view.to - view.from) / Math.min(10, plot() / 85); // labels must not touch
  const power = 10 ** Math.floor(Math.log10(gap));
  const step = power * [1, 2, 5, 10].find((factor) => factor * power >= gap);
  const digits = Math.min(6, Math.max(0, 6 - Math.floor(Math.log10(step))));
  for (let t = Math.ceil(view.from / step) * step; t <= view.to; t += step) {
    fill('line-2', x(t), STRIP + 24, 1, axis.height);
    write(seconds(t, digits), x(t), STRIP + 14, 'ink-2', 'center');
  }
}
function draw() {
  frame = 0;
  const scale = window.devicePixelRatio || 1, style = getComputedStyle(document.documentElement);
  const color = (name) => style.getPropertyValue(`--${name}`).trim();
  colors = new Proxy({}, { get: (known, name) => (known[name] ||= color(name)) });
  width = Math.max(300, canvas.parentElement.clientWidth); // 0 while a page is printed
  [canvas.width, canvas.height] = [width * scale, axis.height * scale];
  canvas.style.height = `${axis.height}px`;
  pen.scale(scale, scale);
  drawTop();
  const range = [first(view.from), first(view.to + 1)], inView = range[1] - range[0];
  for (const lane of axis.lanes) {
    write(lane.name, LEFT, lane.top - 9, 'ink', 'left', 600);
    if (lane.draws) draws[lane.draws](lane, range, inView < SINGLE);
  }
  for (const { y, text, color: name } of axis.labels) write(text, LEFT - 8, y, name, 'right');
  axis.faults.forEach(([from, to]) => shade('fault', clip(from), clip(to), 0.05));
  const written = [];
  axis.bars.forEach((bar) => drawBar(bar, written));
  let end = 0, shaded = 0; // names that would touch are left out, and shades never add up
  for (const { from, to, label } of [...axis.flags].sort((a, b) => a.from - b.from)) {
    if (to < view.from || from > view.to) continue;
    const left = clip(from), begin = Math.max(left, shaded), text = `✕ ${label}`;
    shaded = Math.max(begin, left + 1.5, clip(to));
    shade('bad', begin, shaded, 0.14);
    if (left < end) continue;
    write(text, left + 4, STRIP + 32, 'bad', 'left', 600);
    end = left + 12 + text.length * 7;
  }
  find('range').textContent = `${seconds(view.from, 3)} to ${seconds(view.to, 3)}, ${
    count(inView)} operation${inView === 1 ? '' : 's'} begun`;
}
