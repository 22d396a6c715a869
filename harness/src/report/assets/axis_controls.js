// Moves the view of axis.js, picks operations, and keeps the URL in step with both.
function show(from, to) {
  const span = Math.min(axis.length, Math.max(20, to - from));
  view.from = Math.min(axis.length - span, Math.max(0, from));
  view.to = view.from + span;
  frame ||= requestAnimationFrame(draw);
  clearTimeout(rest);
}
function viewLink() {
  const stretch = [view.from, view.to].map((at) => (axis.origin + at) / 1e6).join('-');
  return `t=${stretch}${picked < 0 ? '' : `&op=${ops.number[picked]}`}`;
}
const saveLink = () => window.history.replaceState(null, '', `#${viewLink()}`);
function go(from, to) {
  show(from, to);
  rest = setTimeout(saveLink, 150); // once the picture rests, since browsers limit the rate
}
const move = (part) => go(...[view.from, view.to].map((at) => at + (view.to - view.from) * part));
const zoom = (factor, middle = (view.from + view.to) / 2) => (
  go(middle - (middle - view.from) * factor, middle + (view.to - middle) * factor));
const did = (i) => (ops.told?.[i] || axis.functions[Math.floor(ops.kind[i] / 6)]);
const delay = (i) => (ops.outcome[i] > 1 ? '' : ` after about ${lasted(took(i))}`);
const describe = (i) => `operation ${ops.number[i]}: ${did(i)}, ${OUTCOMES[ops.outcome[i]]
}${delay(i)}, invoked at ${seconds(ops.at[i], 6)}`;
function pick(i) {
  picked = i;
  const command = `${axis.show} --op ${ops.number[i]}`;
  said.textContent = i < 0 ? '' : `${describe(i)}. Details: ${command}`;
}
function follow() {
  const link = new URLSearchParams(window.location.hash.slice(1));
  const i = ops.number.indexOf(+link.get('op'));
  const [from, to] = (link.get('t') || '').split('-').map((text) => text * 1e6 - axis.origin);
  pick(i);
  if (to > from) show(from, to);
  else if (i >= 0) show(ops.at[i] - 5e4, ops.at[i] + took(i) + 5e4);
  else show(0, axis.length);
  const section = find(link.keys().next().value);
  if (section) section.scrollIntoView();
  else if (to > from || i >= 0) reveal();
}
// On a low screen, the clients' lane and the description below it matter most.
function reveal() {
  find('when').scrollIntoView();
  if (picked >= 0) said.scrollIntoView({ block: 'nearest' });
}
function step(by) { // to the next or previous operation, or else to the first one in view
  const i = Math.min(ops.n - 1, Math.max(0, picked < 0 ? first(view.from) : picked + by));
  const isInView = view.from <= ops.at[i] && ops.at[i] <= view.to;
  const shift = isInView ? 0 : ops.at[i] - (view.from + view.to) / 2;
  pick(i);
  go(view.from + shift, view.to + shift);
}
const keys = {
  v() {
    flag = (flag + 1) % (axis.flags.length || 1);
    const { from, to, operation } = axis.flags[flag] || { from: 0, to: axis.length };
    pick(ops.number.indexOf(operation));
    go(from - (to - from) / 2 - 1e4, to + (to - from) / 2 + 1e4);
  },
  n() {
    const later = axis.faults.find(([from]) => from > view.from + 1e6) || axis.faults[0];
    if (later) go(later[0] - 1e6, later[1] + 1e6);
  },
  ArrowLeft: () => move(-1 / 8), ArrowRight: () => move(1 / 8),
  j: () => step(1), k: () => step(-1),
  '+': () => zoom(0.6), '-': () => zoom(1 / 0.6),
  0() { pick(-1); go(0, axis.length); },
};
function nearest(px, py) { // operation whose point or bar is there
  const { top, height, draws: name } = axis.lanes.find((is) => py < is.top + is.height) || {};
  const isBar = name === 'clients', to = isBar || name === 'latency' ? first(timeAt(px + 5)) : 0;
  let best = -1, closest = 9;
  for (let i = Math.max(first(timeAt(px - 5) - ops.longest), to - 50000); i < to; i++) {
    const from = x(ops.at[i]), end = isBar ? x(ops.at[i] + took(i)) : from;
    const below = top + ops.row[name][i] * height - py;
    const away = Math.hypot(Math.max(from - px, px - end, 0), below);
    if (away < closest) [best, closest] = [i, away];
  }
  return best;
}
canvas.addEventListener('pointermove', ({ offsetX: px, offsetY: py }) => {
  if (drag) {
    drag.moved ||= Math.abs(px - drag.px) > 3;
    const whole = (at) => ((at - LEFT) / plot()) * axis.length, by = timeAt(drag.px) - timeAt(px);
    if (drag.moved && drag.strip) go(whole(Math.min(px, drag.px)), whole(Math.max(px, drag.px)));
    else if (drag.moved) go(drag.from + by, drag.to + by);
  }
  cursor.hidden = tip.hidden = px < LEFT || py <= STRIP;
  const at = timeAt(px), near = (4 * (view.to - view.from)) / plot(), i = nearest(px, py);
  const isAt = ({ from, to, y, height }) => from - near <= at && at <= to + near
    && (y < axis.lanes[1].top - 20 || (y <= py && py <= y + height)); // faults are told everywhere
  const told = axis.bars.filter((bar) => bar.tip && isAt(bar)).slice(0, 8).map((bar) => bar.tip);
  tip.textContent = [seconds(at, 6), ...told, i < 0 ? '' : describe(i)].join('\n');
  cursor.style.left = tip.style.left = `${px}px`;
  tip.style.transform = `translate(${px > width / 2 ? '-102%' : '14px'}, ${py + 14}px)`;
});
canvas.addEventListener('pointerdown', ({ offsetX: px, offsetY: py, pointerId }) => {
  drag = { px, ...view, strip: py <= STRIP };
  canvas.setPointerCapture(pointerId);
});
canvas.addEventListener('pointerup', ({ offsetX: px, offsetY: py }) => {
  if (!drag.moved) { pick(nearest(px, py)); go(view.from, view.to); }
  drag = null;
});
canvas.addEventListener('pointerleave', () => { cursor.hidden = tip.hidden = true; });
canvas.addEventListener('wheel', (event) => { // the page scrolls unless the picture was chosen
  if (!event.ctrlKey && document.activeElement !== canvas) return;
  event.preventDefault();
  zoom(Math.exp(event.deltaY * 0.002), timeAt(event.offsetX));
});
document.addEventListener('keydown', (event) => {
  if (!keys[event.key] || event.ctrlKey || event.metaKey || event.altKey) return;
  const { top, bottom } = canvas.getBoundingClientRect();
  const isFree = event.target === document.body && bottom > 0 && top < window.innerHeight;
  if (event.key.startsWith('Arrow') && !isFree && !find('when').contains(event.target)) return;
  event.preventDefault();
  keys[event.key]();
  if ('vnjk'.includes(event.key)) reveal();
});
document.querySelectorAll('.panel').forEach((panel) => { // on a phone, a proof is cut off
  const red = panel.querySelector('svg .bad')?.getBoundingClientRect(), { clientWidth } = panel;
  if (red) panel.scrollLeft += red.left - panel.getBoundingClientRect().left - clientWidth / 2;
});
document.addEventListener('click', ({ target }) => keys[target.dataset.key]?.());
document.querySelector('nav').addEventListener('click', (event) => { // the view stays in the URL
  if (!event.target.hash || (picked < 0 && view.to - view.from === axis.length)) return;
  event.preventDefault();
  saveLink();
  window.location.hash = `${event.target.hash}&${viewLink()}`;
});
unpack().then(() => {
  document.documentElement.classList.add('drawn');
  new ResizeObserver(draw).observe(canvas.parentElement);
  window.matchMedia('(prefers-color-scheme: dark)').addEventListener('change', draw);
  window.addEventListener('hashchange', follow);
  draw();
  follow();
  document.documentElement.dataset.ready = Math.round(performance.now());
}).catch(({ message }) => { // the still picture and all tables stand without the operations
  said.textContent = `The operations in this file are corrupt: ${message}.`;
  document.documentElement.dataset.damaged = message;
});
