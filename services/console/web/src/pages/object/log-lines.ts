// The lines of containers' logs, and how several logs are merged. Pure.

const STAMP = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-]\d\d:\d\d) /;
/** The ANSI colors that tell Pods apart. Red would look like an error. */
const POD_COLORS = [36, 32, 33, 35, 34];

export interface Line {
  /** In UTC with nine decimals, so that it sorts as text. A kubelet writes its local time. */
  time: string;
  text: string;
}

/** A progress bar returns to the start of its line. */
const withLineBreaks = (text: string): string => text.replace(/^\r+|\r+$/g, "").replace(/\r+/g, "\n");

/** One container's log, across the streams that deliver it. */
export class LogBuffer {
  lines: Line[] = [];
  /** Whether earlier lines exist that are not here. */
  isCut = false;
  /** A line whose end has not arrived. */
  private partial: Line[] = [];
  private chars = 0;
  /** The latest time so far, and what it was when this stream began. */
  private latest = "";
  private resumedAt = "";

  constructor(
    private readonly tailLines: number,
    private readonly maxChars: number,
  ) {}

  /** Returns the query of the next stream, which continues after the lines that are here. */
  resume(): Record<string, string | number> {
    this.lines.push(...this.partial.splice(0));
    this.resumedAt = [this.latest, this.lines.at(-1)?.time ?? ""].sort()[1] ?? "";
    return this.resumedAt ? { sinceTime: `${this.resumedAt.slice(0, 19)}Z` } : { tailLines: this.tailLines };
  }

  add(lines: string[], rest: string): void {
    for (const line of lines.flatMap((text) => this.parse(text))) {
      this.lines.push(line);
      this.chars += line.text.length + line.time.length;
      if (line.time > this.latest) this.latest = line.time;
    }
    this.partial = STAMP.test(rest) ? this.parse(rest) : [];
    let dropped = 0;
    for (let line; this.chars > this.maxChars && (line = this.lines[dropped]) && this.lines[dropped + 1]; dropped++) {
      this.chars -= line.text.length + line.time.length;
    }
    this.lines.splice(0, dropped);
    this.isCut ||= dropped > 0 || this.lines.length >= this.tailLines;
  }

  all(): Line[] {
    return this.lines.concat(this.partial);
  }

  /** `sinceTime` has whole seconds, so a stream repeats some lines. */
  private parse(raw: string): Line[] {
    const [stamp, seconds, fraction = "", zone] = STAMP.exec(raw) ?? [];
    const date = new Date(`${seconds}${zone}`);
    if (!stamp || isNaN(date.getTime())) return this.resumedAt ? [] : [{ time: this.latest, text: raw }];
    const time = `${date.toISOString().slice(0, 19)}.${fraction.padEnd(9, "0")}Z`;
    return time > this.resumedAt ? [{ time, text: withLineBreaks(raw.slice(stamp.length)) }] : [];
  }
}

/** The lines of each Pod, by time, each with its Pod's name. A single log keeps its order and gets no names. */
export function mergeLogs(logs: [string, Line[]][], namesPods: boolean): Line[] {
  if (!namesPods) return logs.flatMap(([, lines]) => lines);
  const named = logs.flatMap(([pod, lines], index) => {
    const prefix = `\u001b[${POD_COLORS[index % POD_COLORS.length]}m${pod}\u001b[m `;
    return lines.map(({ time, text }) => ({ time, text: prefix + text }));
  });
  return named.sort((a, b) => (a.time < b.time ? -1 : Number(a.time > b.time)));
}
