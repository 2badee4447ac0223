// Reads and sorts the cells of the API server's tables. Pure.

import { parseDuration, quantity } from "./format";
import { toJson } from "./json";
import type { Column, Row } from "./types";

/** The columns of built-in kinds that hold an age have the type string. */
const AGE_COLUMNS = ["Age", "Last Seen", "First Seen", "Last Schedule"];
const collator = new Intl.Collator("en", { numeric: true });

export const cellText = (cell: unknown): string =>
  cell === null || cell === undefined ? "" : typeof cell === "object" ? toJson(cell) : String(cell);

export const isCreationTime = (column: Column): boolean =>
  column.name === "Age" && /creationTimestamp/i.test(column.description);

/** The time whose age a cell holds, in milliseconds. */
export function timeOf(column: Column, row: Row, index: number): number | undefined {
  if (isCreationTime(column) && row.metadata.creationTimestamp) return Date.parse(row.metadata.creationTimestamp);
  const holdsAge = column.type === "date" || AGE_COLUMNS.includes(column.name);
  const seconds = holdsAge ? parseDuration(cellText(row.cells[index])) : undefined;
  return seconds === undefined ? undefined : row.received - seconds * 1000;
}

/** A quantity, also with a unit as in `2GiB` or `50%`, or with a remark as in `3 (2m ago)`. */
function amount(text: string): number | undefined {
  const value = quantity(text.replace(/(B|%| \(.*\))$/, ""));
  return Number.isNaN(value) ? undefined : value;
}

/** The share that is ready or complete, as in `1/2`. Nothing is missing from `0/0`. */
function ratio(text: string): number | undefined {
  const [, part, whole] = /^(\d+)\/(\d+)(?: |$)/.exec(text) ?? [];
  if (!whole) return undefined;
  return Number(whole) === 0 ? 1 : Number(part) / Number(whole);
}

/** All of a column is read in one way, because `5m` is less than `1` but more than `90s`. */
function valuesOf(rows: Row[], column: Column, index: number): (number | undefined)[] {
  const times = rows.map((row) => timeOf(column, row, index));
  if (times.some((time) => time !== undefined)) return times.map((time) => time && -time);
  const texts = rows.map((row) => cellText(row.cells[index]));
  const numeric = texts.filter((text) => /^[-+]?\.?\d/.test(text));
  const parse = [amount, parseDuration, ratio].find((parse) => numeric.every((text) => parse(text) !== undefined));
  return texts.map((text) => parse?.(text));
}

/** Sorts by the column with this name, if there is one, and then by namespace and name. Text follows values. */
export function sortRows(rows: Row[], columns: Column[], name: string): Row[] {
  const index = columns.findIndex((column) => column.name === name);
  const column = columns[index];
  const values = column ? valuesOf(rows, column, index) : [];
  const keyed = rows.map((row, at) => ({
    row,
    value: values[at] ?? Number.MAX_VALUE,
    text: cellText(row.cells[index]),
  }));
  keyed.sort(
    (a, b) =>
      a.value - b.value ||
      collator.compare(a.text, b.text) ||
      collator.compare(a.row.metadata.namespace ?? "", b.row.metadata.namespace ?? "") ||
      collator.compare(a.row.metadata.name, b.row.metadata.name),
  );
  return keyed.map(({ row }) => row);
}
