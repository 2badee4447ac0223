import { expect, test } from "@playwright/test";

import { differences, fieldAt, merge } from "../src/merge";

const container = (name, image, more) => ({ name, image, ...more });

test("an edit keeps what someone else has changed elsewhere", () => {
  const base = { metadata: {}, spec: { replicas: 1, containers: [container("a", "1"), container("b", "1")] } };
  const mine = {
    metadata: { labels: { mine: "1" } },
    spec: { containers: [container("a", "2"), container("b", "1")] },
  };
  const theirs = {
    metadata: { labels: { theirs: "1" } },
    spec: { replicas: 1, containers: [container("new", "1"), container("a", "1"), container("b", "3")] },
  };
  expect(merge(base, mine, theirs)).toEqual({
    metadata: { labels: { mine: "1", theirs: "1" } },
    spec: { containers: [container("new", "1"), container("a", "2"), container("b", "3")] },
  });
});

test("two changes of one field are a conflict that names it", () => {
  const pod = (...containers) => ({ spec: { containers } });
  const base = pod(container("a", "1"));
  expect(() => merge(base, pod(container("a", "2")), pod(container("a", "3")))).toThrow("containers[a].image");
  expect(() => merge(base, pod(), pod(container("a", "1", { tty: true })))).toThrow("containers[a]");
  expect(() => merge({ args: ["a"] }, { args: ["a", "b"] }, { args: ["c", "a"] })).toThrow("args");
});

test("differences name the innermost field, and keep large numbers exact", () => {
  const before = { data: { id: 1234567890123456789n }, containers: [container("a", "1")] };
  const after = { data: { id: 1234567890123456789n }, containers: [container("a", "2")], labels: { x: "y" } };
  expect(differences(before, after)).toEqual([
    { path: "containers[a].image", before: "1", after: "2" },
    { path: "labels.x", before: null, after: "y" },
  ]);
});

test("a conflict's path is followed through keyed lists and keys with dots", () => {
  const ports = [53, 80].map((port) => ({ port, protocol: "TCP", name: `p${port}` }));
  const object = { metadata: { labels: { app: "a", "app.kubernetes.io/name": "b" } }, spec: { ports } };
  expect(fieldAt(object, '.spec.ports[port=80,protocol="TCP"].name')).toBe("p80");
  expect(fieldAt(object, ".metadata.labels.app.kubernetes.io/name")).toBe("b");
  expect(fieldAt(object, '.spec.ports[port=81,protocol="TCP"].name')).toBeUndefined();
});
