import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { href } from "../router";
import { findResource, objectHref, useNamespace, useSession } from "../session";
import { actionOf, summarize } from "../timeline/entries";
import type { Entry } from "../types";
import { Age, Diff, ObjectLink } from "./bits";

export const ObservedNote = (): JSX.Element => (
  <p class="muted">
    This cluster has no recorder. These are its Events, and the changes of common kinds that this tab has seen in the
    selected namespace since it was opened.
  </p>
);

/** An Event that recurs has a version for each time. */
function withoutRepeats(entries: Entry[]): Entry[] {
  const seen = new Set<string>();
  return entries.filter(({ event, namespace }) => {
    const key = `${namespace}/${event?.name}`;
    return !event || (!seen.has(key) && seen.add(key));
  });
}

/** Changes and Events, newest first. */
export const Entries = ({ entries }: { entries: Entry[] }): JSX.Element => (
  <ol class="entries">
    {withoutRepeats(entries).map((entry) => (
      <Item key={entry.seq} entry={entry} />
    ))}
  </ol>
);

function Item({ entry }: { entry: Entry }): JSX.Element | null {
  const { change, event, namespace, name } = entry;
  const [isOpen, setOpen] = useState(false);
  const { resources, hasRecorder } = useSession();
  const resource = findResource(resources, entry.resource);
  const ns = useNamespace();
  const origin = change ?? event;
  if (!origin) return null;
  const action = change && actionOf(change);
  const tone = event ? (event.type === "Warning" ? "warn" : "") : action?.startsWith("Delet") ? "bad" : "info";
  return (
    <li>
      <Age time={origin.time} />
      <span>
        <span class={`badge ${tone}`}>{action ?? event?.reason}</span>
      </span>
      <div>
        <ObjectLink kind={entry.resource} namespace={namespace} name={name} />{" "}
        {event && event.count > 1 && <span class="muted">{event.count} times</span>}
        {change && hasRecorder && (
          <span class="muted">
            by {origin.user.replace("system:serviceaccount:kube-system:", "") || "an unknown user"}
            {origin.impersonator && ` (impersonated by ${origin.impersonator})`}
          </span>
        )}
        <p class={change && "clamped"}>{change ? summarize(change) : event?.message}</p>
      </div>
      <span class="links">
        {change?.diff && (
          <button class="link" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
            Diff
          </button>
        )}
        {change && hasRecorder && resource && change.action !== "Deleted" && (
          <a href={objectHref(resource, namespace, name, { tab: "history", at: change.time })}>This version</a>
        )}
        {origin.traceId && <a href={href(`/applies/${origin.traceId}`, { ns })}>Trace</a>}
      </span>
      {isOpen && change && <Diff text={change.diff} />}
    </li>
  );
}
