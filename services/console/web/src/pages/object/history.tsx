import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Entries, ObservedNote } from "../../components/entries";
import { Review } from "../../components/review";
import { Empty, Loading, Pending } from "../../components/states";
import { useModule, useResult } from "../../hooks";
import { useEditVerb, useIsAllowed } from "../../rights";
import { href, navigate, useParameter } from "../../router";
import { historyPath, objectHref, qualified, useSession } from "../../session";
import { useStore } from "../../store";
import { observed } from "../../timeline/observed";
import type { Change, Entry, KubeObject } from "../../types";
import type { Target } from "./target";

const LIMIT = 100;

interface Recorded {
  changes: Change[];
  events?: NonNullable<Entry["event"] & { revision: number }>[];
  gaps: { from: string | null; to: string }[];
  object?: KubeObject;
  continue?: string;
}

const pathOf = ({ resource, namespace, name }: Target): string =>
  historyPath(namespace, `histories/${qualified(resource)}:${encodeURIComponent(name)}`);

export function History({ target, object }: { target: Target; object?: KubeObject }): JSX.Element {
  const [at] = useParameter("at");
  if (!useSession().hasRecorder) return <Observed target={target} />;
  return at ? (
    <Version key={at} target={target} at={at} current={object} />
  ) : (
    <Changes target={target} object={object} />
  );
}

function Observed({ target: { resource, namespace, name } }: { target: Target }): JSX.Element {
  const isOwn = (entry: Entry): boolean =>
    [resource.kind, qualified(resource)].includes(entry.resource) &&
    entry.name === name &&
    (!namespace || entry.namespace === namespace);
  const entries = useStore(observed).filter(isOwn);
  return (
    <>
      <ObservedNote />
      <div class="card">{entries.length > 0 ? <Entries entries={entries} /> : <Empty title="No changes so far" />}</div>
    </>
  );
}

function Changes({ target, object }: { target: Target; object?: KubeObject }): JSX.Element {
  const { data, error } = useResult<Recorded>(
    href(pathOf(target), { skipStatus: "true", limit: LIMIT }),
    10_000,
    object,
  );
  if (!data) return <Pending error={error} />;
  const base = { resource: qualified(target.resource), namespace: target.namespace, name: target.name };
  const entries: Entry[] = [
    ...data.changes.map((change) => ({ ...base, seq: change.revision, change })),
    ...(data.events ?? []).map((event) => ({ ...base, seq: event.revision, event })),
  ];
  const time = ({ change, event }: Entry): number => Date.parse((change ?? event)?.time ?? "");
  return (
    <div class="card">
      {entries.length > 0 ? (
        <Entries entries={entries.sort((a, b) => time(b) - time(a))} />
      ) : (
        <Empty title="No recorded changes" />
      )}
      {data.continue && <p class="muted">trireme history shows the earlier changes.</p>}
      {data.gaps.map(({ to }) => (
        <p class="muted">Changes before {new Date(to).toLocaleString()} may be missing.</p>
      ))}
    </div>
  );
}

/** The object as it was. */
function Version({ target, at, current }: { target: Target; at: string; current?: KubeObject }): JSX.Element {
  const { data, error } = useResult<Recorded>(href(pathOf(target), { at }));
  const editor = useModule(() => import("../../components/editor"));
  const manifests = useModule(() => import("../../manifests"));
  const [isReviewing, setReviewing] = useState(false);
  const verb = useEditVerb(target);
  const mayCreate = useIsAllowed(target, "create");
  if (!data) return <Pending error={error} />;
  if (!editor || !manifests) return <Loading />;
  const { object } = data;
  if (!object) return <Empty title="The object did not exist then" />;
  const text = manifests.toYaml(manifests.withoutLastApplied(object));
  const isRedacted = manifests.isSecret(object) || text.includes("(redacted");
  return (
    <>
      <p class="toolbar">
        {(current ? verb : mayCreate) && (
          <button class="primary" disabled={isRedacted} onClick={() => setReviewing(true)}>
            Revert to this version
          </button>
        )}
        <span class="muted">
          As it was at {new Date(at).toLocaleString()}.
          {isRedacted && " Its values were not recorded, so it cannot be restored."}
        </span>
      </p>
      <editor.Editor text={text} />
      {isReviewing && (
        <Review
          verb="Revert"
          plan={async () =>
            (await import("../../plans")).planReplace(
              { ...target.resource, version: object.apiVersion?.split("/").at(-1) ?? "" },
              current,
              object,
              verb ?? "update",
            )
          }
          onDone={() => navigate(objectHref(target.resource, target.namespace, target.name))}
          onClose={() => setReviewing(false)}
        />
      )}
    </>
  );
}
