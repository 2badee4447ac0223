// What the user can do about a finding. A write is reviewed as a dry run first.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { logCommand } from "../prose";
import { useIsAllowed } from "../rights";
import { href } from "../router";
import { findResource, useSession } from "../session";
import type { Diagnosis } from "../types";
import { Review } from "./review";

export function FindingActions({
  next,
  change,
  remedy = [],
}: Pick<Diagnosis, "next" | "change" | "remedy">): JSX.Element | null {
  const { resources } = useSession();
  const [isReviewing, setReviewing] = useState(false);
  const [first] = remedy;
  const isAllowed = useIsAllowed(
    { resource: first && findResource(resources, first.kind), ...first },
    first?.action ?? "",
  );
  const isUndo = Boolean(change);
  const log = next.map(logCommand).find(Boolean);
  if (!log && !isAllowed) return null;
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
      {isAllowed && (
        <button onClick={() => setReviewing(true)}>{isUndo ? "Revert this change" : "Apply the remedy"}</button>
      )}
      {isReviewing && (
        <Review
          verb={isUndo ? "Revert" : "Apply"}
          plan={async () => (await import("../plans")).planRemedy(resources, remedy)}
          onDone={() => setReviewing(false)}
          onClose={() => setReviewing(false)}
        />
      )}
    </p>
  );
}
