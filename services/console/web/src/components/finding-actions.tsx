// What the user can do about a finding. A write is reviewed as a dry run first.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import type { Step } from "../plans";
import { logCommand } from "../prose";
import { useIsAllowed } from "../rights";
import { href } from "../router";
import { findResource, useSession } from "../session";
import type { Diagnosis } from "../types";
import { Review } from "./review";

export function FindingActions({
  diagnosis: { next, change, remedy = [] },
}: {
  diagnosis: Diagnosis;
}): JSX.Element | null {
  const { resources } = useSession();
  const [review, setReview] = useState<{ verb: string; plan: () => Promise<Step[]> }>();
  const changed = change && findResource(resources, change.kind);
  // Neither a creation nor a Secret's change can be undone: the recorder keeps no values of Secrets.
  const isRevertible = changed?.kind !== "Secret" && (change?.fields.length || change?.summary.startsWith("deleted"));
  const mayRevert = useIsAllowed(
    { resource: isRevertible ? (changed ?? undefined) : undefined, ...change },
    change?.fields.length ? "update" : "create",
  );
  const [first] = remedy;
  const mayRemedy = useIsAllowed(
    { resource: first && findResource(resources, first.kind), ...first },
    first?.action ?? "",
  );
  const log = next.map(logCommand).find(Boolean);
  if (!log && !mayRevert && !mayRemedy && !review) return null;
  const plans = (): Promise<typeof import("../plans")> => import("../plans");
  const query = {
    ns: log?.namespace ?? "default",
    tab: "logs",
    container: log?.container,
    previous: log?.isPrevious ? 1 : "",
  };
  return (
    <p class="toolbar">
      {log && (
        <a class="button" href={href(`/resources/pods/${log.pod}`, query)}>
          {log.isPrevious ? "Open the previous log" : "Open the log"}
        </a>
      )}
      {mayRevert && change && changed && (
        <button
          onClick={() => setReview({ verb: "Revert", plan: async () => (await plans()).planRevert(changed, change) })}
        >
          Revert this change
        </button>
      )}
      {mayRemedy && (
        <button
          onClick={() => setReview({ verb: "Apply", plan: async () => (await plans()).planRemedy(resources, remedy) })}
        >
          Apply the remedy
        </button>
      )}
      {review && <Review {...review} onDone={() => setReview(undefined)} onClose={() => setReview(undefined)} />}
    </p>
  );
}
