// Draws a line chart over time. The lines stretch with the page, and the labels are ordinary text.
import { make } from './elements.js';
import { timeOf } from './state.js';

const SIZE = 1000; // Of the drawing in both directions, in its own units.
const GAP_MS = 12_000; // Points that are further apart are not joined: the node was down or stalled.

// Returns the least of 1, 2, 4, 10, 20, 40, … that is at least `value`, so that its half is a round number, too.
function roundedUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 4, 10].map((factor) => factor * power).find((top) => top >= value);
}

// series: [{tint, points: [{ms, value}]}], with points in the order of time
// span: {fromMs, toMs}
// least: the axis reaches at least this value
// format(value): the text for a value
// cursorMs: marks this time, if it is defined
// onpoint(ms): called with the time under the pointer, or with undefined when the pointer leaves
export function chart({ series, span: { fromMs, toMs }, least, format, cursorMs, onpoint }) {
  const top = roundedUp(Math.max(least, ...series.flatMap(({ points }) => points.map(({ value }) => value))));
  const x = (ms) => Math.round((SIZE * (ms - fromMs)) / (toMs - fromMs));
  const y = (value) => Math.round(SIZE * (1 - value / top));
  const pathOf = (points) =>
    points.map(({ ms, value }, i) => `${ms - points[i - 1]?.ms < GAP_MS ? 'L' : 'M'}${x(ms)} ${y(value)}h0`).join('');
  const onpointermove = ({ currentTarget, clientX }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    onpoint(fromMs + ((toMs - fromMs) * (clientX - left)) / width);
  };
  const labels = (name, texts) =>
    make(
      'div',
      { class: name },
      texts.map((text) => make('span', {}, text)),
    );
  return make(
    'div',
    { class: 'chart' },
    labels('values', [format(top), format(top / 2), '0']),
    make(
      'svg',
      {
        viewBox: `0 0 ${SIZE} ${SIZE}`,
        preserveAspectRatio: 'none',
        'aria-hidden': 'true',
        onpointermove,
        onpointerleave: () => onpoint(undefined),
      },
      make('path', { class: 'grid', d: [0, SIZE / 2, SIZE].map((level) => `M0 ${level}H${SIZE}`).join('') }),
      series.map(({ tint, points }) => make('path', { class: `series ${tint}`, d: pathOf(points) })),
      cursorMs !== undefined && make('path', { class: 'cursor', d: `M${x(cursorMs)} 0V${SIZE}` }),
    ),
    labels(
      'times',
      [fromMs, (fromMs + toMs) / 2, toMs].map((ms) => timeOf(ms)),
    ),
  );
}
