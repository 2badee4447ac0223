// The cells of the API server's tables.

import type { JSX } from "preact";

import { cellText, isCreationTime, timeOf } from "../cells";
import { age, parseDuration, tone } from "../format";
import { useNow } from "../hooks";
import type { Column, Row } from "../types";
import { Age } from "./bits";

/** An older age is shown as the server wrote it. */
const MAX_LIVE_AGE = 48 * 3600 * 1000;

/** Its time is too coarse to be shown. */
const RoughAge = ({ time }: { time: number }): JSX.Element => <>{age(new Date(time).toISOString(), useNow())}</>;

export function Cell({ column, row, index }: { column: Column; row: Row; index: number }): JSX.Element {
  const text = cellText(row.cells[index]);
  const time = timeOf(column, row, index);
  if (isCreationTime(column) && row.metadata.creationTimestamp) return <Age time={row.metadata.creationTimestamp} />;
  if (time !== undefined && row.received - time < MAX_LIVE_AGE) return <RoughAge time={time} />;
  const [, restarts, ago = ""] = (column.name === "Restarts" && /^(\d+) \((\w+) ago\)$/.exec(text)) || [];
  const seconds = parseDuration(ago);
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
