// Draws throughput, latency and lag with uPlot. Labels stay HTML, so that they are sharp in print.

const BUCKET = 2; // the size in pixels of one bucket of the latency density plot
const MOST_MARKERS = 5000;
const OVERVIEW_BARS = 150;
const LEAST_LAG_NS = 3e8; // the lag axis extends at least this far, so that a healthy replica's line looks flat

class Plots {
  constructor(root, data, view) {
    Object.assign(this, { root, data, view });
    this.readColors();
    const bars = uPlot.paths.bars({ size: [1, Infinity], gap: 1 });
    const line = (name, width, dash = []) => ({
      stroke: () => this.color(name), width, dash: dash.map((length) => length * devicePixelRatio),
    });
    this.rates = this.plot("rates", LAYERS.map((layer) => ({ paths: bars, width: 0, fill: () => this.fills[layer] })).reverse());
    this.latency = this.plot("latency", [line("soft", 1.2, [4, 3]), line("text", 1.5)], {
      scale: { distr: 3 }, hooks: { drawAxes: [(plot) => this.points(plot)] },
    });
    const [low, high] = data.decades;
    this.labelAxis("latency", high - low, (i) => view.clocks.duration(10 ** (low + i)));
    this.drawOverview();
    if (data.lag) {
      const dashes = [[], [6, 3], [2, 2]];
      this.lag = this.plot("lag", data.lag.lines.map((_, i) => ({
        ...line(`tl-hue-${i % 5}`, 1.5, dashes[i % 3]), fill: () => `${this.color(`tl-hue-${i % 5}`)}26`, fillTo: 0,
      })));
    }
  }

  plot(name, series, { scale, hooks = {} } = {}) {
    const box = this.root.querySelector(`.tl-${name} .tl-marks`);
    return new uPlot({
      width: box.clientWidth, height: box.clientHeight, padding: [0, 0, 0, 0], hooks,
      axes: [{ show: false }, { show: false }], legend: { show: false }, cursor: { show: false }, select: { show: false },
      scales: { x: { time: false, auto: false, range: () => [this.view.from, this.view.until] }, y: { auto: false, ...scale } },
      series: [{}, ...series.map((options) => ({ points: { show: false }, ...options }))],
    }, [[], ...series.map(() => [])], box);
  }

  color(name) {
    return this.colors[name] ??= getComputedStyle(this.root).getPropertyValue(`--${name}`).trim();
  }

  // Reads the colors of the current theme, and recreates the fill patterns of timeline.css.
  readColors() {
    this.colors = {};
    const pattern = (ground, ink, width, path) => {
      const size = Math.round(6 * devicePixelRatio), pen = canvas(size, size);
      pen.scale(size / 6, size / 6);
      Object.assign(pen, { fillStyle: this.color(ground), strokeStyle: this.color(ink), lineWidth: width });
      pen.fillRect(0, 0, 6, 6);
      pen.stroke(new Path2D(path));
      return pen.createPattern(pen.canvas, "repeat");
    };
    this.fills = {
      ok: this.color("tl-ok"),
      lost: pattern("tl-lost", "page", 1, "M.5 0V6M3.5 0V6"),
      violation: pattern("tl-violation", "page", 0.6, "M0 0L6 6M6 0L0 6"),
      info: pattern("unknown-light", "tl-info", 1.6, "M-3 3L3 -3M0 6L6 0M3 9L9 3"),
      fail: pattern("neutral-light", "tl-fail", 1, "M0 .5H6M0 3.5H6"),
    };
  }

  draw(summary) {
    const { data, view } = this, { middles, counts, step } = summary, unit = 1e9 / step;
    const full = this.scale("rates", 1.03 * tallestBar(counts) * unit, 5, compact), least = full / 50; // one lost write among a million stays visible
    let below = middles.map(() => 0);
    const stacked = counts.map((layer) => {
      below = below.map((sum, bar) => sum + (layer[bar] && Math.max(least, layer[bar] * unit)));
      return [0, ...below.map((sum, bar) => layer[bar] ? sum : 0), 0];
    });
    // uPlot derives a bar's width from its neighbors, so add an empty bar on each side.
    const padded = [middles[0] - step, ...middles, middles.at(-1) + step];
    this.update(this.rates, [padded, ...stacked.reverse()], 0, full);
    const lines = ["high", "median"].map((name) => view.hidden.has(name) ? middles.map(() => null) : summary[name]);
    this.update(this.latency, [middles, ...lines], ...data.decades.map((power) => 10 ** power));
    if (!data.lag) return;
    const { at } = data.lag, part = (values) => values.slice(Math.max(0, bisect(at, view.from) - 1), bisect(at, view.until) + 1);
    const lags = data.lag.lines.map((values, i) => part(values).map((lag) => view.hidden.has(`node-${i}`) ? null : lag));
    const most = Math.max(LEAST_LAG_NS, ...lags.map((lag) => Math.max(...lag))), top = this.scale("lag", 1.03 * most, 4, (ns) => view.clocks.duration(ns));
    this.update(this.lag, [part(at), ...lags], -top / 50, top); // a line at zero stays whole
  }

  // Labels a linear axis, and returns its top.
  scale(name, most, steps, label) {
    const step = roundStep(most / steps), count = Math.ceil(most / step);
    this.labelAxis(name, count, (i) => i ? label(i * step) : "0");
    return count * step;
  }

  // Divides a chart's height into `count` equal parts, and labels the lines from the bottom up.
  labelAxis(name, count, label) {
    this.root.querySelector(`.tl-${name} .tl-rules`).replaceChildren(...Array.from({ length: count + 1 }, (_, i) =>
      element("div", "", `bottom:${100 * i / count}%`, element("span", "", "", label(i)))));
  }

  // Draws the unfiltered throughput of the whole run into the strip below the charts.
  drawOverview() {
    const { data, view } = this, wanted = view.wanted.map(() => 1);
    const { first, step, middles, counts } = summarise(data, { from: data.start, until: data.end, wanted }, OVERVIEW_BARS);
    const tallest = tallestBar(counts), tops = middles.map(() => 0);
    const areas = counts.map((layer, i) => {
      const corners = middles.flatMap((_, bar) => {
        tops[bar] += layer[bar];
        const y = layer[bar] ? 100 - 100 * tops[bar] / tallest : 100;
        return [bar, bar + 1].map((edge) => `${view.percent(first + edge * step)}% ${y}%`);
      });
      return element("i", `tl-${LAYERS[i]}`, `clip-path:polygon(0 100%,${corners},100% 100%)`);
    });
    this.root.querySelector(".tl-overview .tl-marks").replaceChildren(...areas.reverse());
  }

  update(plot, columns, min, max) {
    plot.batch(() => {
      if (plot.width !== this.view.width) plot.setSize({ width: this.view.width, height: plot.height });
      plot.setData(columns, false);
      plot.setScale("x", { min: this.view.from, max: this.view.until });
      plot.setScale("y", { min, max });
    });
  }

  // Draws each operation as a marker or, if there are too many, draws a density plot.
  points({ ctx, bbox, width, height }) {
    const { data, view } = this, across = width / (view.until - view.from);
    const [counted, singles] = [data.counted, data.singles].map(({ at }) => [bisect(at, view.from), bisect(at, view.until)]);
    const total = counted[1] - counted[0] + singles[1] - singles[0];
    const mark = (layer, x, y, radius, alpha) => {
      ctx.globalAlpha = alpha;
      ctx.fillStyle = ctx.strokeStyle = this.color(`tl-${LAYERS[layer]}`);
      ctx.beginPath();
      MARKERS[layer](ctx, x, clamp(y, radius, height - radius), radius);
    };
    ctx.save();
    ctx.scale(bbox.width / width, bbox.height / height);
    ctx.setLineDash([]);
    ctx.lineWidth = 1.1;
    if (total > MOST_MARKERS) {
      this.cloud(ctx, width, height, mark);
    } else {
      const radius = total > 2 * width ? 1.3 : total > width / 3 ? 1.7 : 2.6;
      for (const [{ at, series, level }, [first, end], alpha] of [[data.counted, counted, 0.3], [data.singles, singles, 0.6]]) {
        for (let row = first; row < end; row++) {
          const layer = series[row] % LAYERS.length, y = height * (1 - level[row] / data.levels);
          if (view.wanted[series[row]]) mark(layer, (at[row] - view.from) * across, y, radius + (layer && 0.5), alpha * (layer ? 1.5 : 1.15));
        }
      }
    }
    ctx.restore();
  }

  cloud(ctx, width, height, mark) {
    const columns = Math.ceil(width / BUCKET), rows = Math.ceil(height / BUCKET), grid = scatter(this.data, this.view, columns, rows);
    const pen = canvas(columns, rows), image = pen.createImageData(columns, rows), others = LAYERS.map(() => new Map());
    let most = 4;
    for (let i = 0; i < grid.length; i += LAYERS.length) if (grid[i] > most) most = grid[i];
    const densest = Math.log(most);
    for (let i = 0; i < grid.length; i++) {
      if (!grid[i]) continue;
      const layer = i % LAYERS.length, bucket = (i - layer) / LAYERS.length;
      // A few unknown or failed operations must not cover many acknowledged ones. A lost write always shows.
      if (layer > VIOLATION && 5 * grid[i] < grid[i - layer]) continue;
      const x = bucket % columns, y = bucket / columns | 0;
      if (layer) others[layer].set((y >> 1) * columns + (x >> 1), [(x + 0.5) * width / columns, (y + 0.5) * height / rows]);
      else image.data[4 * bucket + 3] = 95 + 150 * Math.log(grid[i]) / densest;
    }
    pen.putImageData(image, 0, 0);
    Object.assign(pen, { globalCompositeOperation: "source-in", fillStyle: this.fills.ok });
    pen.fillRect(0, 0, columns, rows);
    ctx.imageSmoothingEnabled = false;
    ctx.drawImage(pen.canvas, 0, 0, width, height);
    for (let layer = LAYERS.length - 1; layer > KEPT; layer--) others[layer].forEach(([x, y]) => mark(layer, x, y, others[layer].size < 50 ? 3.2 : 1.6, 0.9));
  }
}

// A dot, a ring, a cross, a triangle and a square, so that the outcomes differ without color.
const MARKERS = [
  (pen, x, y, r) => { pen.arc(x, y, r, 0, 2 * Math.PI); pen.fill(); },
  (pen, x, y, r) => { pen.arc(x, y, r, 0, 2 * Math.PI); pen.stroke(); },
  (pen, x, y, r) => { pen.moveTo(x - r, y - r); pen.lineTo(x + r, y + r); pen.moveTo(x + r, y - r); pen.lineTo(x - r, y + r); pen.stroke(); },
  (pen, x, y, r) => { pen.moveTo(x, y - 1.4 * r); pen.lineTo(x + 1.4 * r, y + r); pen.lineTo(x - 1.4 * r, y + r); pen.fill(); },
  (pen, x, y, r) => pen.fillRect(x - 0.8 * r, y - 0.8 * r, 1.6 * r, 1.6 * r),
];

// Returns the greatest number of operations in one bar, and at least 1. `counts` has an array of bars for each layer.
function tallestBar(counts) {
  return Math.max(1, ...counts[0].map((_, bar) => counts.reduce((sum, layer) => sum + layer[bar], 0)));
}

function canvas(width, height) {
  return Object.assign(document.createElement("canvas"), { width, height }).getContext("2d");
}
