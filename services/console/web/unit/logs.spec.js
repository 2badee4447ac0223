import { expect, test } from "@playwright/test";

import { runs, withoutEscapes } from "../src/ansi";
import { LogBuffer, mergeLogs } from "../src/pages/object/log-lines";

const texts = (lines) => lines.map((line) => withoutEscapes(line.text));

test("a log continues without repeating a line", () => {
  const buffer = new LogBuffer(1000, Infinity);
  expect(buffer.resume()).toEqual({ tailLines: 1000 });
  buffer.add(["2026-01-01T00:00:01.5Z a"], "2026-01-01T00:00:01.6Z no newline");
  expect(buffer.resume()).toEqual({ sinceTime: "2026-01-01T00:00:01Z" });
  buffer.add(["2026-01-01T00:00:01.5Z a", "2026-01-01T00:00:01.6Z no newline", "2026-01-01T00:00:01.7Z b"], "2026-");
  expect(texts(buffer.all())).toEqual(["a", "no newline", "b"]);
  expect(buffer.isCut).toBe(false);
});

test("a long log drops its oldest lines, and says so", () => {
  const buffer = new LogBuffer(1000, 100);
  buffer.add(
    ["a", "b", "c", "d"].map((text) => `2026-01-01T00:00:01Z ${text}`),
    "",
  );
  expect([texts(buffer.all()), buffer.isCut]).toEqual([["b", "c", "d"], true]);
});

test("logs are merged by time, whatever the zones of their nodes", () => {
  const log = (...lines) => {
    const buffer = new LogBuffer(1000, Infinity);
    buffer.add(lines, "");
    return buffer.all();
  };
  const a = log("2026-01-01T02:00:01.1+02:00 first", "2026-01-01T02:00:01.25+02:00 third");
  const b = log("2026-01-01T00:00:01.200000000Z second");
  expect(
    texts(
      mergeLogs(
        [
          ["a", a],
          ["b", b],
        ],
        true,
      ),
    ),
  ).toEqual(["a first", "b second", "a third"]);
});

test("colors become runs, and other escapes go", () => {
  expect(runs("a\u001b[1;31m\u001b[Kb\u001b[38;5;31mc\u001b]0;title\u0007")).toEqual([
    { text: "a", color: "" },
    { text: "b", color: "red" },
    { text: "c", color: "" },
  ]);
});

test("a carriage return separates the states of a progress bar", () => {
  const buffer = new LogBuffer(1000, Infinity);
  buffer.add(["2026-01-01T00:00:01Z 10%\r100%\r"], "");
  expect(texts(buffer.all())).toEqual(["10%\n100%"]);
});
