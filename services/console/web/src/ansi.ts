// Turns a terminal's escape sequences into colored runs of text.

/* eslint-disable no-control-regex -- they start with ESC */
const ESCAPES = /\u001b(?:\[([\d;:?]*)[ -/]*([@-~])|\][^\u0007\u001b\n]*(?:\u0007|\u001b\\)?|[()][\w@]|[@-~])/g;
/** The classes of the colors 0 to 7. Black and white would be unreadable or unchanged. */
const COLORS = ["", "red", "green", "yellow", "blue", "magenta", "cyan", ""];

export interface Run {
  text: string;
  color: string;
}

export const withoutEscapes = (text: string): string => text.replace(ESCAPES, "");

function nextColor(color: string, parameters: string): string {
  const codes = parameters.split(";").map(Number);
  for (let code; (code = codes.shift()) !== undefined;) {
    // The arguments of an extended color are not codes.
    if (code === 38 || code === 48) codes.splice(0, codes[0] === 5 ? 2 : 4);
    if ([0, 38, 39].includes(code)) color = "";
    else if ([3, 9].includes(Math.floor(code / 10))) color = COLORS[code % 10] ?? color;
  }
  return color;
}

export function runs(text: string): Run[] {
  const result: Run[] = [{ text: "", color: "" }];
  let start = 0;
  const append = (end: number): Run => {
    const last = result.at(-1) ?? { text: "", color: "" };
    last.text += text.slice(start, end);
    return last;
  };
  for (const { 0: escape, 1: parameters = "", 2: command, index } of text.matchAll(ESCAPES)) {
    const last = append(index);
    const color = command === "m" ? nextColor(last.color, parameters) : last.color;
    if (color !== last.color) result.push({ text: "", color });
    start = index + escape.length;
  }
  append(text.length);
  return result;
}
