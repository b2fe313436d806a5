// Builds the tooltip for the time or the operation under the cursor.

const MOST_MOMENTS = 4;

function describe(view) {
  const { clocks, data, cursor: { at, single } } = view;
  const time = element("b", "", "", clocks.run(at, Math.min(1e6, view.span / 200)));
  const wall = data.unixMs === null ? "" : ` ${clocks.wall(at).join(" ")} ${clocks.zone}`;
  const groups = [single < 0 ? describeBar(view, at) : describeSingle(view, single), describePeriods(view, at), describeMoments(view, at)];
  return [
    element("p", "", "", time, wall),
    ...groups.filter((pairs) => pairs.length).map((pairs) =>
      element("dl", "", "", ...pairs.flatMap(([name, ...value]) => [element("dt", "", "", name), element("dd", "", "", ...value)]))),
  ];
}

function swatch(layer) {
  return element("i", `tl-swatch tl-${LAYERS[layer]}`);
}

function describeSingle({ data, clocks }, row) {
  const [call, id, process, node] = data.texts[row].split("\t"), took = data.took[row], layer = data.series[row] % LAYERS.length;
  const called = data.singles.at[row] - took;
  return [
    [`#${id}`, element("code", "", "", call)],
    ["outcome", swatch(layer), data.outcomes[layer]],
    ["took", took < 0 ? "no response" : `${clocks.duration(took)}, called at ${clocks.run(called, Math.min(1e6, took))}`],
    ["process", node ? `${process}, on ${node}` : process],
  ];
}

function describeBar({ data, clocks, summary: { first, step, counts, median, high } }, at) {
  const bar = clamp(Math.floor((at - first) / step), 0, median.length - 1);
  const lines = counts.flatMap((layer, i) => layer[bar] ? [element("div", "", "", swatch(i), `${number(layer[bar])} ${data.outcomes[i]}`)] : []);
  const pairs = [[`in ${clocks.duration(step)}`, ...lines.length ? lines : ["no operation completed"]]];
  const about = (ns) => clocks.duration(+ns.toPrecision(2));
  if (median[bar]) pairs.push(["latency", `median ${about(median[bar])}, ${counts[KEPT][bar] + counts[LOST][bar] + counts[VIOLATION][bar] < 100 ? "slowest" : "p99"} ${about(high[bar])}`]);
  return pairs;
}

function describePeriods({ data, clocks, span, width }, at) {
  return data.tracks.flatMap(({ kind, name, periods }) => {
    if (kind === "fault") {
      return periods.filter(({ from, until }) => from <= at && at <= Math.max(until, from + 3 * span / width)).slice(-MOST_MOMENTS)
        .map(({ from, until, label }) => ["fault", `${label} `, element("small", "", "", `${clocks.run(from)} to ${clocks.run(until)}`)]);
    }
    const period = periods.findLast(({ from, until }) => from <= at && at <= until);
    const lag = data.lag && lagAt(data.lag, name, at);
    return period?.label ? [[name, period.label, lag ? element("small", "", "", ` lag ${clocks.duration(lag)}`) : ""]] : [];
  });
}

// Returns the node's lag in the sample that is nearest to a time.
function lagAt({ at, nodes, lines }, node, time) {
  const after = bisect(at, time);
  return lines[nodes.indexOf(node)]?.[at[after] - time < time - at[after - 1] ? after : after - 1];
}

function describeMoments({ data, clocks, span, width }, at) {
  const distance = ({ from }) => Math.abs(from - at);
  const near = data.tracks.flatMap(({ moments }) => moments.filter((moment) => distance(moment) <= 8 * span / width));
  const shown = near.sort((a, b) => distance(a) - distance(b)).slice(0, MOST_MOMENTS).sort((a, b) => a.from - b.from);
  const pairs = shown.map(({ from, detail }) => [clocks.run(from), detail]);
  return near.length > shown.length ? [...pairs, ["and", `${near.length - shown.length} more; zoom in`]] : pairs;
}
