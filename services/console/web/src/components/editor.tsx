import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { EditorState } from "@codemirror/state";
import { EditorView, keymap, lineNumbers } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import type { JSX } from "preact";
import { useEffect, useRef } from "preact/hooks";

import { nonce } from "../nonce";

const HIGHLIGHT = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--accent)" },
  { tag: tags.string, color: "var(--good)" },
  { tag: tags.comment, color: "var(--muted)" },
]);

/** Shows YAML. With `onChange` the user owns the text, and `text` is only its first value: a later one may be stale. */
export function Editor({ text, onChange }: { text: string; onChange?: (text: string) => void }): JSX.Element {
  const [parent, view] = [useRef<HTMLDivElement>(null), useRef<EditorView>(null)];
  const listener = useRef(onChange);
  listener.current = onChange;
  const latest = useRef(text);
  latest.current = text;
  const isReadOnly = !onChange;
  useEffect(() => {
    const extensions = [
      [
        lineNumbers(),
        history(),
        keymap.of([...defaultKeymap, ...historyKeymap]),
        yaml(),
        syntaxHighlighting(HIGHLIGHT),
      ],
      [EditorView.cspNonce.of(nonce), EditorView.lineWrapping, EditorState.readOnly.of(isReadOnly)],
      EditorView.contentAttributes.of({ "aria-label": "YAML", tabindex: "0" }),
      EditorView.updateListener.of((update) => update.docChanged && listener.current?.(update.state.doc.toString())),
    ];
    const editor = new EditorView({ doc: latest.current, extensions, parent: parent.current ?? undefined });
    view.current = editor;
    return () => editor.destroy();
  }, [isReadOnly, parent, view]);
  useEffect(() => {
    const editor = view.current;
    if (editor && isReadOnly && editor.state.doc.toString() !== text) {
      editor.dispatch({ changes: { from: 0, to: editor.state.doc.length, insert: text } });
    }
  }, [text, isReadOnly, view]);
  return <div class="editor" ref={parent} />;
}
