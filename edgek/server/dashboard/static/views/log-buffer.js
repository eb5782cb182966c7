// The newest lines of one or more containers' logs, in the order of their times.
import { harmless } from "../lib.js";

export const LINES_MAX = 2000;
const LINE_LENGTH_MAX = 4000;
const STAMP = /^(\d{4}-\S{14})(?:\.(\d+))?(Z|[+-]\d\d:\d\d) ?/;

export class LogBuffer {
  lines = [];
  total = 0;

  add(line) {
    const text = line.text.length > LINE_LENGTH_MAX ? `${line.text.slice(0, LINE_LENGTH_MAX)}…` : line.text;
    const at = this.lines.findLastIndex(({ time }) => time <= line.time) + 1;
    this.lines.splice(at, 0, { ...line, id: this.total++, text: harmless(text) });
    if (this.lines.length > LINES_MAX) this.lines.shift();
  }
}

/** Adds one container's lines to a buffer. A stream that resumes repeats some, which their timestamps give away. */
export class LogCursor {
  time = ""; // of the newest line
  atTime = 0; // how many lines have that time

  constructor(buffer, source) {
    Object.assign(this, { buffer, source });
  }

  add(text, note = false) {
    this.buffer.add({ source: this.source, time: this.time, text, note });
  }

  /** Returns the function that takes a new stream's text. Without text, it adds a last line that has no line end. */
  reader() {
    const since = this.time;
    let repeated = this.atTime, resuming = Boolean(since), rest = "";
    return (chunk = rest && "\n") => {
      const parts = (rest + chunk).split("\n");
      rest = parts.pop().slice(0, 2 * LINE_LENGTH_MAX);
      for (const part of parts) {
        const [stamp = "", second, fraction = "", zone] = STAMP.exec(part) ?? [];
        const utc = new Date(`${second}${zone}`).toJSON(); // The host may write its local time.
        const time = utc ? `${utc.slice(0, 20)}${fraction.padEnd(9, "0")}Z` : this.time;
        if (resuming && (time < since || (time === since && repeated-- > 0))) continue;
        resuming = false;
        this.atTime = time === this.time ? this.atTime + 1 : 1;
        this.time = time;
        this.add(part.slice(stamp.length).replace(/\r$/, ""));
      }
    };
  }
}
