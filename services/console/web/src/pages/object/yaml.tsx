import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Review } from "../../components/review";
import { Loading } from "../../components/states";
import { useDraft } from "../../drafts";
import { count } from "../../format";
import { useModule } from "../../hooks";
import type { Step } from "../../plans";
import { useEditVerb } from "../../rights";
import { navigate } from "../../router";
import { apiPath, objectHref } from "../../session";
import type { KubeObject } from "../../types";
import { Definitions } from "./facts";
import type { Target } from "./target";

function decode(base64: string): string {
  const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return `(${count(bytes.length, "byte")} of binary data)`;
  }
}

const DecodedValues = ({ secret }: { secret: KubeObject & { data?: Record<string, string> } }): JSX.Element => (
  <div class="card decoded" role="group" aria-label="Decoded values" tabIndex={0}>
    <Definitions entries={Object.entries(secret.data ?? {}).map(([key, value]) => [key, decode(value ?? "")])} />
  </div>
);

export function Yaml({ target, object }: { target: Target; object: KubeObject }): JSX.Element {
  const editor = useModule(() => import("../../components/editor"));
  const manifests = useModule(() => import("../../manifests"));
  const [isRevealed, setRevealed] = useState(false);
  const [draft, setDraft] = useDraft<{ base: KubeObject; text: string }>(
    apiPath(target.resource, target.namespace, target.name),
  );
  const [isReviewing, setReviewing] = useState(false);
  const verb = useEditVerb(target);
  if (!editor || !manifests) return <Loading />;
  const shown = manifests.withoutLastApplied(object);
  const isHidden = manifests.isSecret(object) && !isRevealed && !draft;
  const plan = async (base: KubeObject, text: string): Promise<Step[]> => {
    const [edited, other] = manifests.parse(text);
    if (!edited || other) throw new Error("The text must be one object.");
    return (await import("../../plans")).planReplace(target.resource, base, edited, verb ?? "update");
  };
  return (
    <>
      <p class="toolbar">
        {isHidden ? (
          <button onClick={() => setRevealed(true)}>Reveal the values</button>
        ) : !draft ? (
          verb && (
            <button onClick={() => setDraft({ base: object, text: manifests.toYaml(manifests.desired(shown)) })}>
              Edit
            </button>
          )
        ) : (
          <>
            <button class="primary" onClick={() => setReviewing(true)}>
              Review
            </button>
            <button onClick={() => setDraft(undefined)}>Discard</button>
          </>
        )}
      </p>
      {manifests.isSecret(object) && !isHidden && <DecodedValues secret={object} />}
      <editor.Editor
        key={draft ? "draft" : "live"}
        text={draft?.text ?? manifests.toYaml(isHidden ? manifests.hideValues(shown) : shown)}
        onChange={draft && ((text) => setDraft({ ...draft, text }))}
      />
      {draft && isReviewing && (
        <Review
          verb="Save"
          plan={() => plan(draft.base, draft.text)}
          onDone={() => {
            setDraft(undefined);
            navigate(objectHref(target.resource, target.namespace, target.name));
          }}
          onClose={() => setReviewing(false)}
        />
      )}
    </>
  );
}
