// Small pieces that most pages use.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

import { age } from "../format";
import { useNow } from "../hooks";
import { findResource, objectHref, useSession } from "../session";

export const Age = ({ time }: { time: string }): JSX.Element => (
  <time dateTime={time} title={new Date(time).toLocaleString()}>
    {age(time, useNow())}
  </time>
);

/** `kind` may also be a resource's qualified name. */
export function ObjectLink(props: { kind: string; namespace: string; name: string }): JSX.Element {
  const resource = findResource(useSession().resources, props.kind);
  const namespace = resource?.namespaced === false ? "" : props.namespace;
  const text = `${resource?.kind ?? props.kind} ${namespace && `${namespace}/`}${props.name}`;
  return resource ? <a href={objectHref(resource, namespace, props.name)}>{text}</a> : <span>{text}</span>;
}

export const Card = (props: { title: string; aside?: ComponentChildren; children: ComponentChildren }): JSX.Element => (
  <section class="card" aria-label={props.title}>
    <header>
      <h2>{props.title}</h2>
      {props.aside}
    </header>
    {props.children}
  </section>
);

export function Dialog(props: { title: string; onClose: () => void; children: ComponentChildren }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  // Before the next key arrives.
  useLayoutEffect(() => dialog.current?.showModal(), []);
  return (
    <dialog ref={dialog} aria-label={props.title} onClose={props.onClose}>
      <h2>{props.title}</h2>
      {props.children}
    </dialog>
  );
}

const LINE_CLASSES: Record<string, string> = { "+": "added", "-": "removed", "@": "hunk" };

/** Shows a unified diff. */
export const Diff = ({ text }: { text: string }): JSX.Element => (
  <pre class="diff" tabIndex={0}>
    {text
      .trimEnd()
      .split("\n")
      .map((line) => (
        <span class={LINE_CLASSES[line.charAt(0)]}>{`${line}\n`}</span>
      ))}
  </pre>
);
