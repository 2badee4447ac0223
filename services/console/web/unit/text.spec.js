import { expect, test } from "@playwright/test";

import { parseDuration, quantity, tone } from "../src/format";
import { boundOf } from "../src/pages/object/bounds";
import { logCommand, pieces } from "../src/prose";
import { search } from "../src/search";
import { actionOf, changeOf } from "../src/timeline/entries";

test("ages, quantities and states are read as kubectl writes them", () => {
  expect(["3m20s", "2d1h", "<unknown>"].map(parseDuration)).toEqual([200, 176_400, undefined]);
  expect(["250m", "2", "1Ki", "1.5Gi", "1T", "129e6"].map(quantity)).toEqual([
    0.25,
    2,
    1024,
    1.5 * 2 ** 30,
    1e12,
    129e6,
  ]);
  expect(["Healthy", "Degraded", "Pending"].map(tone)).toEqual(["good", "bad", "warn"]);
});

test("a diagnosis has code, times and commands", () => {
  expect(pieces("run `a b` at 2026-01-01T00:00:00Z.").map(({ kind }) => kind)).toEqual([
    "text",
    "code",
    "text",
    "time",
    "text",
  ]);
  expect(logCommand("kubectl logs web-0 -c app --previous -n shop")).toEqual({
    pod: "web-0",
    container: "app",
    namespace: "shop",
    isPrevious: true,
  });
  expect(pieces("to undo: kubectl patch a")[1]).toEqual({ kind: "code", text: "kubectl patch a" });
  expect(logCommand("kubectl logs deployment/web")).toBeUndefined();
});

test("the search prefers exact names, and narrows by kind and namespace", () => {
  const kind = (name, ...shortNames) => ({ kind: name, plural: `${name.toLowerCase()}s`, shortNames });
  const hits = [
    [kind("Pod", "po"), "shop", "old-web"],
    [kind("Pod", "po"), "shop", "web-1"],
    [kind("Service", "svc"), "other", "web"],
    [kind("Service", "svc"), "shop", "web"],
    [kind("Service", "svc"), "", ""],
  ].map(([resource, namespace, name]) => ({ resource, namespace, name }));
  const found = (query) => search(hits, query, "shop").map((hit) => hits.indexOf(hit));
  expect(["WEB", "svc/web other", "svc", " "].map(found)).toEqual([[3, 2, 1, 0], [2], [4, 3, 2], []]);
});

test("a watch's versions become changes, except those of the status", () => {
  const object = (replicas, ready, more) => ({
    metadata: { name: "a", uid: "u", resourceVersion: `${ready}`, ...more },
    spec: { replicas },
    status: { ready },
  });
  const change = (before, after) => changeOf("deployments.apps", before, after, new Date(0))?.change;
  expect(change(object(1, 0), object(1, 1))).toBeUndefined();
  expect(change(object(1, 1), object(2, 0)).fields).toEqual([{ path: "spec.replicas", before: "1", after: "2" }]);
  expect(actionOf(change(object(1, 1), object(1, 1, { deletionTimestamp: "2026-01-01T00:00:00Z" })))).toBe("Deleting");
  expect(change(object(1, 1), object(1, 1, { uid: "other" })).action).toBe("Created");
});

test("a Pod's limit includes its sidecars, and needs a part from each container", () => {
  const container = (cpu, more) => ({ resources: { limits: { cpu }, requests: { cpu: "1" } }, ...more });
  const pod = (containers, initContainers) => [{ spec: { containers, initContainers }, status: { phase: "Running" } }];
  const init = [container("2", { restartPolicy: "Always" }), container("8")];
  expect(boundOf("cpu", undefined, pod([container("4")], init))).toEqual({ label: "Limit", value: 6 });
  expect(boundOf("cpu", undefined, pod([container("4"), container()]))).toEqual({ label: "Request", value: 2 });
});
