// Reads the sentences and commands of a diagnosis. Pure.

/** Code in backticks, a command that ends the sentence, or a time. */
const MARKS = /`([^`\n]+)`|(?<=^|: )((?:kubectl|trireme) .*)|\b(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)/g;

export interface Piece {
  kind: "text" | "code" | "time";
  text: string;
}

export function pieces(sentence: string): Piece[] {
  const kinds = ["text", "code", "code", "time"] as const;
  const all = sentence.split(MARKS).map((text, index): Piece => ({ kind: kinds[index % 4] ?? "text", text }));
  return all.filter(({ text }) => text);
}

export interface LogCommand {
  pod: string;
  container?: string;
  namespace?: string;
  isPrevious: boolean;
}

/** The log that a step such as `kubectl logs web-0 -c app --previous -n shop` reads. */
export function logCommand(step: string): LogCommand | undefined {
  const [, pod, flags = ""] =
    /\bkubectl logs ([a-z0-9][-a-z0-9.]*)((?: -[cn] [-a-z0-9]+| --previous)*)$/.exec(step) ?? [];
  const flag = (name: string): string | undefined => new RegExp(` -${name} (\\S+)`).exec(flags)?.[1];
  return pod
    ? { pod, container: flag("c"), namespace: flag("n"), isPrevious: flags.includes(" --previous") }
    : undefined;
}
