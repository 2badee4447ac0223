// The cells of the API server's tables.

import type { JSX } from "preact";

import { age, parseAge, tone } from "../format";
import { useNow } from "../hooks";
import { toJson } from "../json";
import type { Column, Row } from "../types";
import { Age } from "./bits";

/** The columns of built-in kinds that hold an age have the type string. */
const AGE_COLUMNS = ["Age", "Last Seen", "First Seen", "Last Schedule"];
/** An older age is shown as the server wrote it. */
const MAX_LIVE_AGE = 48 * 3600 * 1000;
const collator = new Intl.Collator("en", { numeric: true });

export const cellText = (cell: unknown): string =>
  cell === null || cell === undefined ? "" : typeof cell === "object" ? toJson(cell) : String(cell);

const isCreationTime = (column: Column): boolean =>
  column.name === "Age" && /creationTimestamp/i.test(column.description);

/** The time whose age a cell holds, in milliseconds. */
function timeOf(column: Column, row: Row, index: number): number | undefined {
  if (isCreationTime(column) && row.metadata.creationTimestamp) return Date.parse(row.metadata.creationTimestamp);
  const holdsAge = column.type === "date" || AGE_COLUMNS.includes(column.name);
  const seconds = holdsAge ? parseAge(cellText(row.cells[index])) : undefined;
  return seconds === undefined ? undefined : row.received - seconds * 1000;
}

/** Orders rows by the column with this name, if there is one, and then by namespace and name. */
export function compareRows(columns: Column[], name: string): (a: Row, b: Row) => number {
  const index = columns.findIndex((column) => column.name === name);
  const column = columns[index];
  const byCell = (a: Row, b: Row): number => {
    if (!column) return 0;
    const timeA = timeOf(column, a, index);
    const timeB = timeOf(column, b, index);
    if (timeA !== undefined || timeB !== undefined) return (timeB ?? 0) - (timeA ?? 0);
    return collator.compare(cellText(a.cells[index]), cellText(b.cells[index]));
  };
  return (a, b) =>
    byCell(a, b) ||
    collator.compare(a.metadata.namespace ?? "", b.metadata.namespace ?? "") ||
    collator.compare(a.metadata.name, b.metadata.name);
}

/** Its time is too coarse to be shown. */
const RoughAge = ({ time }: { time: number }): JSX.Element => <>{age(new Date(time).toISOString(), useNow())}</>;

export function Cell({ column, row, index }: { column: Column; row: Row; index: number }): JSX.Element {
  const text = cellText(row.cells[index]);
  const time = timeOf(column, row, index);
  if (isCreationTime(column) && row.metadata.creationTimestamp) return <Age time={row.metadata.creationTimestamp} />;
  if (time !== undefined && row.received - time < MAX_LIVE_AGE) return <RoughAge time={time} />;
  const [, restarts, ago = ""] = (column.name === "Restarts" && /^(\d+) \((\w+) ago\)$/.exec(text)) || [];
  const seconds = parseAge(ago);
  if (seconds !== undefined && seconds * 1000 < MAX_LIVE_AGE) {
    return (
      <span>
        {restarts} (<RoughAge time={row.received - seconds * 1000} /> ago)
      </span>
    );
  }
  if (column.name === "Status" && text) return <span class={`badge ${tone(text)}`}>{text}</span>;
  return (
    <span class={text === "<none>" ? "muted" : ""} title={text}>
      {text}
    </span>
  );
}
