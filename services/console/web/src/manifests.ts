// Converts between objects and YAML. Pure.

import { structuredPatch } from "diff";
import { Document, parseAllDocuments, type ScalarTag, type Tags, visit } from "yaml";

import type { KubeObject } from "./types";

const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";
const SERVER_FIELDS = ["managedFields", "resourceVersion", "generation", "uid", "creationTimestamp"];
/** As kubectl, which reads `yes` and `0644` by YAML 1.1, but `2020-01-01`, `22:22`, `.` and `e1` as strings. */
const YAML_OPTIONS = {
  version: "1.1",
  intAsBigInt: true,
  customTags: (tags: Tags): Tags =>
    (tags as ScalarTag[])
      .filter(({ tag, format }) => !tag.endsWith(":timestamp") && format !== "TIME")
      .map((it) =>
        it.tag.endsWith(":float") && it.test && !it.test.test(".inf")
          ? { ...it, test: new RegExp(`^(?=[-+]?\\.?\\d)${it.test.source}`) }
          : it,
      ),
} as const;

const without = <T extends object>(object: T, keys: string[]): T =>
  Object.fromEntries(Object.entries(object).filter(([key]) => !keys.includes(key))) as T;

/** The object without its status and the fields that the API server maintains. */
export const desired = (object: KubeObject): KubeObject => without(withoutServerFields(object), ["status"]);

/** kubectl's copy of the object would fill the screen. */
export function withoutLastApplied(object: KubeObject): KubeObject {
  const annotations = without(object.metadata.annotations ?? {}, [LAST_APPLIED]);
  const metadata =
    Object.keys(annotations).length > 0
      ? { ...object.metadata, annotations }
      : without(object.metadata, ["annotations"]);
  return { ...object, metadata };
}

export const withoutServerFields = (object: KubeObject): KubeObject => ({
  ...object,
  metadata: without(object.metadata, SERVER_FIELDS),
});

export const isSecret = (object: KubeObject): boolean => object.kind === "Secret" && object.apiVersion === "v1";

/** A Secret's annotations may repeat its values. */
export function hideValues(secret: KubeObject & { data?: object }, other?: KubeObject & { data?: object }): KubeObject {
  const hide = (values?: object, others: object = values ?? {}): Record<string, string> | undefined =>
    values &&
    Object.fromEntries(
      Object.entries(values).map(([key, value]) => [
        key,
        Reflect.get(others, key) === value ? "(hidden)" : "(hidden, changed)",
      ]),
    );
  const metadata = { ...secret.metadata, annotations: hide(secret.metadata.annotations, other?.metadata.annotations) };
  return { ...secret, metadata, ...{ data: hide(secret.data, other?.data) } };
}

export function toYaml(object: KubeObject): string {
  const { apiVersion, kind, metadata, ...rest } = object;
  const ordered = { apiVersion, kind, metadata: without(metadata, ["managedFields"]), ...rest };
  const document = new Document(ordered, { version: "1.1", aliasDuplicateObjects: false });
  // A block scalar cannot hold only white space.
  visit(document, {
    Scalar(_key, scalar) {
      if (typeof scalar.value === "string" && scalar.value.trim() === "") scalar.type = "QUOTE_DOUBLE";
    },
  });
  return document.toString({ lineWidth: 0, directives: false });
}

const toNumberIfExact = (_key: unknown, value: unknown): unknown =>
  typeof value === "bigint" && Number.isSafeInteger(Number(value)) ? Number(value) : value;

export function parse(text: string): KubeObject[] {
  const objects = parseAllDocuments(text, YAML_OPTIONS).flatMap((document) => {
    if (document.errors[0]) throw document.errors[0];
    const value = document.toJS({ reviver: toNumberIfExact }) as (KubeObject & { items?: KubeObject[] }) | null;
    return value?.kind === "List" ? (value.items ?? []) : value === null ? [] : [value];
  });
  if (objects.length === 0) throw new Error("There is no object.");
  if (objects.some((object) => !object.apiVersion || !object.kind || !object.metadata?.name)) {
    throw new Error("Every object needs apiVersion, kind and metadata.name.");
  }
  return objects;
}

export function diff(before: KubeObject | undefined, after: KubeObject): string {
  const text = (object: KubeObject, other?: KubeObject): string => {
    const shown = desired(withoutLastApplied(object));
    return toYaml(isSecret(object) ? hideValues(shown, other) : shown);
  };
  const { hunks } = structuredPatch("", "", before ? text(before) : "", text(after, before));
  return hunks.flatMap((hunk) => [`@@ line ${hunk.newStart}`, ...hunk.lines]).join("\n");
}
