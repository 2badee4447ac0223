import { expect, test } from "@playwright/test";

import { summarizeApply } from "../src/timeline/applies";

const entry = (resource, namespace, name, action, more) => ({
  resource,
  namespace,
  name,
  change: { action, fields: [], diff: "", ...more },
});
const summary = (...changes) => Object.values(summarizeApply(changes, (resource) => resource));

test("a Helm command is called by its release", () => {
  const record = (revision, action, status) =>
    entry("secrets", "shop", `sh.helm.release.v1.my.web.v${revision}`, action, { diff: `+    status: ${status}\n` });
  const pruned = record(1, "Deleted", "superseded");
  const deployment = entry("deployments.apps", "shop", "web", "Updated");
  expect(summary(pruned, record(11, "Created", "pending-upgrade"), deployment)).toEqual([
    "Helm release my.web",
    "Upgraded",
    " in shop",
  ]);
  expect(summary(record(12, "Created", "pending-rollback"))[1]).toBe("Rolled back");
  expect(summary(deployment, record(12, "Updated", "uninstalling"))[1]).toBe("Uninstalled");
});

test("a deletion that waits for finalizers is a deletion", () => {
  const fields = [{ path: "metadata.deletionTimestamp", before: null, after: "2026-01-01T00:00:00Z" }];
  expect(summary(entry("namespaces", "", "shop", "Updated", { fields }))).toEqual(["namespaces shop", "Deleted", ""]);
});

test("each object and namespace counts once", () => {
  const changes = ["a", "a", "b"].map((namespace) => entry("pods", namespace, "web", "Created"));
  expect(summary(...changes)).toEqual(["pods web and 1 more", "Created", " in a and 1 more"]);
});
