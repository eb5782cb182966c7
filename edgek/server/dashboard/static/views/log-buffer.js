// The newest lines of one or more containers' logs, merged by their times. A clock may go back, so each
// container's lines keep their own order.
import { harmless } from "../lib.js";

export const LINES_MAX = 2000;
const LINE_LENGTH_MAX = 4000;
const AFTER = "after ";
const STAMP = /^(\d{4}-\S{14})(?:\.(\d+))?(Z|[+-]\d\d:\d\d) ?/;

export class LogBuffer {
  lines = [];
  total = 0;

  /** With `atEnd`, the line is known to be the newest, whatever its time. */
  add(line, atEnd = false) {
    const text = line.text.length > LINE_LENGTH_MAX ? `${line.text.slice(0, LINE_LENGTH_MAX)}…` : line.text;
    const at = this.lines.findLastIndex(({ time, source }) => atEnd || time <= line.time || source === line.source) + 1;
    this.lines.splice(at, 0, { ...line, id: this.total++, text: harmless(text) });
    if (this.lines.length > LINES_MAX) this.lines.shift();
  }
}

/** Adds one container's lines to a buffer. A stream that resumes repeats some, which their timestamps give away. */
export class LogCursor {
  time = ""; // of the newest line
  atTime = 0; // how many lines have that time
  stamp = ""; // that time as the host wrote it, which names the line when a stream resumes

  constructor(buffer, source) {
    Object.assign(this, { buffer, source, atEnd: buffer.total > 0 });
  }

  add(text, note = false) {
    this.buffer.add({ source: this.source, time: this.time, text, note }, this.atEnd);
    this.atEnd = false;
  }

  /** Returns the function that takes a new stream's text. Without text, it adds a last line that has no line end. */
  reader() {
    const since = this.time;
    let isFirst = true, awaited = "";
    let repeated = this.atTime, resuming = Boolean(since), rest = "";
    return (chunk = rest && "\n") => {
      const parts = (rest + chunk).split("\n");
      rest = parts.pop().slice(0, 2 * LINE_LENGTH_MAX);
      for (const part of parts) {
        // The host says whether this log has the last line that was read. The previous release does not.
        const isAnswer = isFirst && resuming && part.startsWith(AFTER);
        isFirst = false;
        if (isAnswer) {
          awaited = part.slice(AFTER.length);
          resuming = false;
          if (!awaited) repeated = 0;
          continue;
        }
        const [stamp = "", second, fraction = "", zone] = STAMP.exec(part) ?? [];
        const utc = new Date(`${second}${zone}`).toJSON(); // The host may write its local time.
        const time = utc ? `${utc.slice(0, 20)}${fraction.padEnd(9, "0")}Z` : this.time;
        if (awaited && stamp.trim() !== awaited) continue;
        awaited = "";
        if (!resuming && time === since && repeated-- > 0) continue;
        if (resuming && (time < since || (time === since && repeated-- > 0))) continue;
        resuming = false;
        repeated = 0;
        this.atEnd ||= time < this.time;
        this.stamp = stamp.trim() || this.stamp;
        this.atTime = time === this.time ? this.atTime + 1 : 1;
        this.time = time;
        this.add(part.slice(stamp.length).replace(/\r$/, ""));
      }
    };
  }
}
