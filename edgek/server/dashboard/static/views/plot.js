// A uPlot chart of the last minutes that follows its box's width and the colour scheme.
import { html, useEffect, useRef, useState } from "../lib.js";
import uPlot from "../vendor/uplot.js";

const SPAN_S = 300; // What a loop remembers.
const DARK = matchMedia("(prefers-color-scheme: dark)");
const WHOLE_STEPS = [1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000];
const BYTE_STEPS = Array.from({ length: 50 }, (_, n) => 2 ** n);

const ago = (seconds) => (seconds ? `${-seconds}s ago` : "now");

function options(box, { lines, format, unit, height, group }) {
  const colour = (token) => getComputedStyle(box).getPropertyValue(token).trim();
  const axis = { stroke: colour("--muted"), font: `11px ${colour("--font")}`, ticks: { show: false },
    grid: { stroke: colour("--border"), width: 1 } };
  const steps = { replicas: WHOLE_STEPS, bytes: BYTE_STEPS }[unit];
  return {
    width: box.clientWidth,
    height,
    padding: [8, 14, 0, 0],
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: group } },
    legend: { live: true },
    scales: { x: { time: false, range: [-SPAN_S, 0] }, y: { range: (_plot, _min, max) => [(max || 1) * -0.02, (max || 1) * 1.1] } },
    axes: [
      { ...axis, size: 24, incrs: [60], space: 30, values: (_plot, ticks) => ticks.map((s) => (s ? `${s / 60} min` : "now")) },
      { ...axis, size: 60, space: 22, ...(steps && { incrs: steps }), values: (_plot, ticks) => ticks.map((tick) => format(Math.abs(tick))) },
    ],
    series: [
      { label: "Time", value: (_plot, s) => ago(s ?? 0) },
      ...lines.map((line, n) => ({
        label: line.label,
        stroke: colour(line.colour),
        fill: line.filled ? `color-mix(in srgb, ${colour(line.colour)} 15%, transparent)` : undefined,
        width: line.dashed ? 1.5 : 2,
        dash: line.dashed ? [5, 4] : undefined,
        paths: line.stepped ? uPlot.paths.stepped({ align: -1 }) : undefined,
        points: { show: false },
        // Without a pointer on the plot, the legend has the newest values.
        value: (plot, pointed, _series, index) => {
          const value = index == null ? plot.data[n + 1]?.at(-1) : pointed;
          return value == null ? "none" : format(value);
        },
      })),
    ],
  };
}

/** Each of `lines` has a `label`, a `colour` token and `values`, oldest first and `step` seconds apart.
 * Plots of one `group` share their cursor. `description` stands in for the picture. */
export function Plot(props) {
  const { lines, step, unit, description } = props;
  const [box, plot] = [useRef(), useRef()];
  const [dark, setDark] = useState(DARK.matches);
  const times = lines[0].values.map((_, n, all) => (n + 1 - all.length) * step);
  const data = [times, ...lines.map((line) => line.values)];
  useEffect(() => {
    const made = (plot.current = new uPlot(options(box.current, props), data, box.current));
    const resizes = new ResizeObserver(([{ contentRect }]) => made.setSize({ width: contentRect.width, height: props.height }));
    const recolour = () => setDark(DARK.matches);
    resizes.observe(box.current);
    DARK.addEventListener("change", recolour);
    return () => {
      DARK.removeEventListener("change", recolour);
      resizes.disconnect();
      made.destroy();
    };
  }, [dark, unit, lines.map((line) => line.label + line.colour).join()]);
  useEffect(() => plot.current.setData(data), [JSON.stringify(data)]);
  return html`<div class="plot" role="img" aria-label=${description} ref=${box} />`;
}
