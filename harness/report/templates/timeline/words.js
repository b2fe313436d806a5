// Formats and parses times and numbers.

const number = new Intl.NumberFormat("en", { maximumFractionDigits: 2 }).format;
const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 }).format;
const DAY_MS = 86_400_000;

class Clocks {
  constructor(data) {
    this.data = data;
    this.local = false;
  }

  // Formats a run time with enough digits to distinguish times that are `step` apart.
  run(at, step = 1e6) {
    return `${(at / 1e9).toFixed(decimals(step))} s`;
  }

  duration(ns) {
    const unit = clamp(Math.floor(Math.log10(ns) / 3), 0, 3);
    return `${number(+(ns / 1000 ** unit).toPrecision(3))} ${["ns", "µs", "ms", "s"][unit]}`;
  }

  offsetMs(at) {
    return this.local ? -60_000 * new Date(this.data.unixMs + at / 1e6).getTimezoneOffset() : 0;
  }

  // The date and the time of day. Like a server's log, this rounds down to the millisecond.
  wall(at) {
    return new Date(this.data.unixMs + Math.floor(at / 1e6) + this.offsetMs(at)).toISOString().slice(0, -1).split("T");
  }

  get zone() {
    return this.local ? "local" : "UTC";
  }

  // Reads seconds of run time, or a line of a log that contains a time of day. Returns NaN for other text.
  parse(text) {
    const { unixMs, start } = this.data;
    const [match, hours, minutes, seconds] = text.replace(/,(?=\d)/, ".").match(/(\d\d?):(\d\d):(\d\d(?:\.\d+)?)/) ?? [];
    if (!match) return /^\s*[\d.]+\s*s?\s*$/.test(text) ? parseFloat(text) * 1e9 : NaN;
    if (unixMs === null) return NaN;
    const ms = Math.round(((hours * 60 + +minutes) * 60 + +seconds) * 1000) - (unixMs + this.offsetMs(start)) % DAY_MS;
    return (ms + DAY_MS) % DAY_MS * 1e6;
  }
}

function decimals(stepNs) {
  return clamp(9 - Math.floor(Math.log10(stepNs) + 1e-9), 0, 9);
}

// Creates an element. Strings among the children become text, never markup.
function element(tag, className, style, ...children) {
  const made = document.createElement(tag);
  made.className = className;
  if (style) made.style.cssText = style;
  made.append(...children);
  return made;
}
