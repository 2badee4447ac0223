// Converts between objects and YAML, and plans the writes that the user reviews.

import { structuredPatch } from "diff";
import { Document, parseAllDocuments, type ScalarTag, type Tags, visit } from "yaml";

import { ApiError, request, send, sleep } from "./api";
import { fromJson } from "./json";
import { href } from "./router";
import { apiPath } from "./session";
import type { KubeObject, Resource } from "./types";

const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";
const RETRY_DELAY = 250;
const MAX_ATTEMPTS = 20;
const TAKE_OVER_HINT = '\nTo overwrite these fields, check "Take over fields of other managers".';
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
export const desired = (object: KubeObject): KubeObject =>
  without({ ...object, metadata: without(object.metadata, SERVER_FIELDS) }, ["status"]);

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

function diff(before: KubeObject | undefined, after: KubeObject): string {
  const text = (object: KubeObject, other?: KubeObject): string => {
    const annotations = object.metadata.annotations && without(object.metadata.annotations, [LAST_APPLIED]);
    const shown = desired({ ...object, metadata: { ...object.metadata, annotations } });
    return toYaml(isSecret(object) ? hideValues(shown, other) : shown);
  };
  const { hunks } = structuredPatch("", "", before ? text(before) : "", text(after, before));
  return hunks.flatMap((hunk) => [`@@ line ${hunk.newStart}`, ...hunk.lines]).join("\n");
}

/** A write whose dry run has been made. */
export interface Step {
  title: string;
  /** Empty if nothing would change. */
  diff: string;
  /** Whether there was no dry run, because the object needs an earlier one of the same text. */
  isUnchecked: boolean;
  isNew: boolean;
  /** Returns the write's trace ID. Writes with the same `session` share a trace. */
  commit: (session: string) => Promise<string | undefined>;
}

/** JavaScript has rounded such a number, or JSON cannot express it. */
const hasInexactNumber = (value: unknown): boolean =>
  typeof value === "number"
    ? !(Math.abs(value) <= Number.MAX_SAFE_INTEGER)
    : typeof value === "object" && Object.values(value ?? {}).some(hasInexactNumber);

const lacksObject = (error: unknown): boolean =>
  error instanceof ApiError && (error.code === 404 || /not found|no \w+ with name/i.test(error.message));

type Write = (current: KubeObject | undefined) => { method: string; path: string; body: unknown; type?: string };

async function plan(resource: Resource, object: KubeObject, write: Write, followsNewObject = false): Promise<Step> {
  const { name, namespace = "" } = object.metadata;
  const read = (): Promise<KubeObject | undefined> =>
    request<KubeObject>(apiPath(resource, namespace, name)).catch((error: unknown) => {
      if (error instanceof ApiError && error.code === 404) return undefined;
      throw error;
    });
  const run = (current: KubeObject | undefined, dryRun: string, session?: string): Promise<Response> => {
    const { method, path, body, type = "application/json" } = write(current);
    if (hasInexactNumber(body)) throw new Error(`${name} has a number that a browser cannot represent. Use kubectl.`);
    const query = { dryRun, fieldManager: "trireme-console", fieldValidation: "Strict" };
    const headers = { "content-type": type, ...(session && { "kubectl-session": session }) };
    return send(href(path, query), { method, body, headers });
  };
  const before = await read();
  const after = await run(before, "All").then(
    async (response) => fromJson<KubeObject>(await response.text()),
    (error: unknown) => {
      if (followsNewObject && lacksObject(error)) return undefined;
      if (error instanceof ApiError && error.message.startsWith("Apply failed")) error.message += TAKE_OVER_HINT;
      throw error;
    },
  );
  // The API server needs a moment to serve a new kind, and a controller to give a new namespace its ServiceAccount.
  const attempt = async (session: string, attempts: number): Promise<Response> =>
    run(await read(), "", session).catch(async (error: unknown) => {
      if (attempts === 1 || !lacksObject(error)) throw error;
      await sleep(RETRY_DELAY, new AbortController().signal);
      return attempt(session, attempts - 1);
    });
  return {
    title: `${resource.kind} ${namespace && `${namespace}/`}${name}`,
    diff: diff(before, after ?? object),
    isUnchecked: !after,
    isNew: !before,
    commit: async (session) =>
      (await attempt(session, after ? 1 : MAX_ATTEMPTS)).headers.get("traceparent")?.split("-")[1],
  };
}

/** The resource that a CustomResourceDefinition adds. */
function definedResource({ kind, spec }: KubeObject): Resource[] {
  const { group, names, scope } = (spec ?? {}) as { group: string; names?: Resource; scope: string };
  if (kind !== "CustomResourceDefinition" || !names) return [];
  return [{ ...names, group, namespaced: scope === "Namespaced" }];
}

/** Server-side apply, in the order of the text. */
export async function planApply(text: string, served: Resource[], namespace: string, force: boolean): Promise<Step[]> {
  const objects = parse(text);
  const resources = [...served, ...objects.flatMap(definedResource)];
  const steps: Step[] = [];
  const step = (object: KubeObject): Promise<Step> => {
    const [version = "", group = ""] = (object.apiVersion ?? "").split("/").reverse();
    const found = resources.find((resource) => resource.kind === object.kind && resource.group === group);
    if (!found)
      throw new Error(`The cluster has no kind ${object.kind} in ${object.apiVersion}. If it is new, reload.`);
    const resource = { ...found, version };
    const target = resource.namespaced ? (object.metadata.namespace ?? namespace) : undefined;
    const body = { ...object, metadata: { ...without(object.metadata, SERVER_FIELDS), namespace: target } };
    const path = href(apiPath(resource, target ?? "", object.metadata.name), { force: String(force) });
    const write = { method: "PATCH", path, body, type: "application/apply-patch+yaml" };
    return plan(
      resource,
      body,
      () => write,
      steps.some((earlier) => earlier.isNew),
    );
  };
  for (const object of objects) steps.push(await step(object));
  return steps;
}

/** Replaces the object, or creates it again. It fails if more than its status has changed since `base`. */
export async function planReplace(
  resource: Resource,
  base: KubeObject | undefined,
  object: KubeObject,
): Promise<Step[]> {
  const { name, namespace = "" } = (base ?? object).metadata;
  const write: Write = (current) => {
    // Two API versions cannot be compared, so the first read in the other takes the place of `base`.
    if (base && current && base.apiVersion !== current.apiVersion) base = current;
    const [was, is] = [base, current].map((version) => version && toYaml(desired(version)));
    if (was !== is) throw new Error("Someone has changed the object meanwhile. Start again from its current version.");
    const body = desired(object);
    if (!current) return { method: "POST", path: apiPath(resource, namespace), body };
    const metadata = { ...body.metadata, resourceVersion: current.metadata.resourceVersion };
    return {
      method: "PUT",
      path: apiPath(resource, namespace, name),
      body: { ...body, metadata, status: current.status },
    };
  };
  return [await plan(resource, { ...object, metadata: { ...object.metadata, name, namespace } }, write)];
}
