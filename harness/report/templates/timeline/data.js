// Unpacks the timeline's data and aggregates it for a period. harness/report/timeline/operations.py defines the format.

const LAYERS = ["ok", "lost", "violation", "info", "fail"];
const [KEPT, LOST, VIOLATION] = [0, 1, 2];
const LEVELS = 240; // latency steps per power of ten, used to compute quantiles

async function inflate(base64) {
  const text = atob(base64), bytes = new Uint8Array(text.length);
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i);
  const stream = new Response(bytes).body.pipeThrough(new DecompressionStream("deflate"));
  return new Uint8Array(await new Response(stream).arrayBuffer());
}

// Returns the data. Times are nanoseconds since the origin of the history.
async function unpack(packed) {
  const [json, bytes] = await Promise.all([inflate(packed.details), inflate(packed.counts)]);
  const data = JSON.parse(new TextDecoder().decode(json)), rows = bytes.length / 16;
  const [low, high] = data.decades;
  data.levels = (high - low) * LEVELS + 1;
  const level = (power) => clamp(Math.round((power - low) * LEVELS), 0, data.levels - 1);
  const table = (length) => ({
    at: new Float64Array(length), series: new Uint8Array(length), level: new Uint16Array(length), count: new Uint32Array(length),
  });
  const bucket = (column, row) => {
    const i = column * 4 * rows + row;
    return bytes[i] | bytes[i + rows] << 8 | bytes[i + 2 * rows] << 16 | bytes[i + 3 * rows] << 24;
  };
  const counted = data.counted = table(rows), singles = data.singles = table(data.texts.length);
  for (let row = 0, at = data.firstSlice + data.slice / 2; row < rows; row++) {
    counted.at[row] = at += bucket(0, row) * data.slice;
    counted.series[row] = bucket(1, row);
    counted.level[row] = level(bucket(2, row) ? (bucket(2, row) - 1) / data.levelsADecade : high);
    counted.count[row] = bucket(3, row);
  }
  let at = 0;
  singles.at.set(data.gaps.map((gap) => at += gap));
  singles.series.set(data.series);
  singles.level.set(data.took.map((took) => level(took < 0 ? high : Math.log10(took))));
  singles.count.fill(1);
  const stretch = ([from, until, look, label, detail]) => ({ from, until, look, label, detail });
  for (const track of data.tracks) {
    track.periods = track.periods.map(stretch);
    track.moments = track.moments.map(stretch);
  }
  return data;
}

function clamp(value, low, high) {
  return Math.max(low, Math.min(high, value));
}

// Returns the index of the first element that is at least `value`.
function bisect(sorted, value) {
  let low = 0, high = sorted.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle] < value) low = middle + 1; else high = middle;
  }
  return low;
}

// Returns the smallest of 1, 2 and 5 times a power of ten that is at least `least`.
function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return power * [1, 2, 5, 10].find((factor) => factor * power >= least);
}

// Counts the operations of the wanted series in at most `most` bars, with the quantiles of each bar.
function summarise(data, view, most) {
  const { counted, singles, levels } = data, { from, until, wanted } = view;
  const within = ({ at }, margin) => bisect(at, until + margin) - bisect(at, from - margin);
  const coarse = within(counted, data.slice / 2);
  const bars = clamp((coarse + within(singles, 0)) / 8, Math.min(80, most), most);
  const step = roundStep(Math.max((until - from) / bars, coarse ? data.slice : 1));
  const first = Math.floor(from / step) * step, length = Math.ceil((until - first) / step);
  const counts = LAYERS.map(() => new Uint32Array(length)), histogram = new Uint32Array(length * levels);
  for (const { at, series, level, count } of [counted, singles]) {
    for (let bar = 0, row = bisect(at, Math.max(first, data.start - (at === counted.at) * data.slice / 2)); bar < length; bar++) {
      for (const end = bisect(at, first + (bar + 1) * step); row < end; row++) {
        if (!wanted[series[row]]) continue;
        const layer = series[row] % LAYERS.length;
        counts[layer][bar] += count[row];
        if (layer <= VIOLATION) histogram[bar * levels + level[row]] += count[row];
      }
    }
  }
  const quantile = (share) => Array.from({ length }, (_, bar) => {
    let left = Math.ceil(share * (counts[KEPT][bar] + counts[LOST][bar] + counts[VIOLATION][bar])), level = -1;
    while (left > 0) left -= histogram[bar * levels + ++level];
    return level < 0 ? null : 10 ** (data.decades[0] + level / LEVELS);
  });
  const middles = Array.from({ length }, (_, bar) => first + (bar + 0.5) * step);
  return { first, step, middles, counts, median: quantile(0.5), high: quantile(0.99) };
}

// Counts the wanted operations on a grid of time and latency. Each bucket has one count for each layer.
function scatter(data, { from, until, wanted }, columns, rows) {
  const grid = new Uint32Array(columns * rows * LAYERS.length), across = columns / (until - from);
  const rowOf = Uint32Array.from({ length: data.levels }, (_, level) => rows - 1 - Math.floor(level * rows / data.levels));
  for (const { at, series, level, count } of [data.counted, data.singles]) {
    for (let row = bisect(at, from), end = bisect(at, until); row < end; row++) {
      if (!wanted[series[row]]) continue;
      grid[(rowOf[level[row]] * columns + ((at[row] - from) * across | 0)) * LAYERS.length + (series[row] % LAYERS.length)] += count[row];
    }
  }
  return grid;
}
