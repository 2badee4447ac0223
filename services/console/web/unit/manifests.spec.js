import { expect, test } from "@playwright/test";

import { fromJson } from "../src/json";
import { diff, parse, toYaml } from "../src/manifests";

const configMap = (data) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "a" }, data });

test("odd strings survive the editor", () => {
  const values = [
    " \n",
    "",
    "yes",
    "0644",
    "1e3",
    "22:22",
    "~",
    "2020-01-01",
    "a\n\n",
    " a",
    "#a",
    "a: b",
    "\t",
    "ü\u0085",
  ];
  const object = configMap({ ...values });
  expect(parse(toYaml(object))).toEqual([object]);
});

test("a large number stays exact", () => {
  expect(parse(toYaml(configMap({ id: 1234567890123456789n })))[0].data.id).toBe(1234567890123456789n);
  expect(fromJson('{"text": "1234567890123456789", "small": 1}')).toEqual({ text: "1234567890123456789", small: 1 });
});

test("a Secret's diff says which value has changed, and shows none", () => {
  const secret = (value) => ({ ...configMap({ a: "c2FtZQ==", b: value }), kind: "Secret" });
  const text = diff(secret("b2xk"), secret("bmV3"));
  expect(text).toContain("+  b: (hidden, changed)");
  expect(text).not.toMatch(/b2xk|bmV3|c2FtZQ/);
});
