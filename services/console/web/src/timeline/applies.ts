// Groups the changes that users made by their command, and names each group. Pure.

import type { Entry } from "../types";
import { actionOf } from "./entries";

/** Helm stores each revision of a release in a Secret or a ConfigMap of this name. */
const HELM_RECORD = /^sh\.helm\.release\.v1\.(.+)\.v\d+$/;
/** By the `status` label that a command first gives the record. */
const HELM_ACTIONS = {
  "pending-install": "Installed",
  "pending-upgrade": "Upgraded",
  "pending-rollback": "Rolled back",
  uninstalling: "Uninstalled",
};

export interface Summary {
  title: string;
  action: string;
  /** As in ` in shop`. Empty if no object has a namespace. */
  place: string;
}

/** The changes of each trace, oldest first. The newest trace comes first. */
export function byTrace(entries: Entry[]): Map<string, Entry[]> {
  const traces = new Map<string, Entry[]>();
  for (const entry of entries) {
    const id = entry.change?.traceId;
    // The API server allocates a Service's address in the name of its user.
    if (id && entry.resource !== "ipaddresses.networking.k8s.io") traces.set(id, [entry, ...(traces.get(id) ?? [])]);
  }
  return traces;
}

const releaseOf = ({ resource, name }: Entry): string | undefined =>
  ["secrets", "configmaps"].includes(resource) ? HELM_RECORD.exec(name)?.[1] : undefined;

function helmAction(records: Entry[]): string | undefined {
  const statuses = records.map(({ change }) => /^\+ +status: (\S+)$/m.exec(change?.diff ?? "")?.[1]);
  return Object.entries(HELM_ACTIONS).find(([status]) => statuses.includes(status))?.[1];
}

function firstAndMore(names: string[]): string {
  const [first = "", ...others] = names;
  return others.length > 0 ? `${first} and ${others.length} more` : first;
}

export function summarizeApply(changes: Entry[], kindOf: (resource: string) => string): Summary {
  const records = changes.filter(releaseOf);
  const subjects = records.length > 0 ? records : changes;
  const titles = new Map(
    subjects.map((entry) => {
      const release = releaseOf(entry);
      const title = release ? `Helm release ${release}` : `${kindOf(entry.resource)} ${entry.name}`;
      return [`${entry.namespace}/${title}`, title];
    }),
  );
  const namespaces = new Set(subjects.map(({ namespace }) => namespace).filter(Boolean));
  const first = subjects[0]?.change;
  const action = helmAction(records) ?? (first ? actionOf(first) : "");
  return {
    title: firstAndMore([...titles.values()]),
    action: action === "Deleting" ? "Deleted" : action,
    place: namespaces.size > 0 ? ` in ${firstAndMore([...namespaces])}` : "",
  };
}
