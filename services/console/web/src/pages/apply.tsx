import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Review } from "../components/review";
import { Loading } from "../components/states";
import { useDraft } from "../drafts";
import { useModule } from "../hooks";
import { href, navigate } from "../router";
import { useNamespace, useSession } from "../session";

export function Apply(): JSX.Element {
  const [ns, session] = [useNamespace(), useSession()];
  const editor = useModule(() => import("../components/editor"));
  const [text = "", setText] = useDraft<string>("apply");
  const [force, setForce] = useState(false);
  const [isReviewing, setReviewing] = useState(false);
  const namespace = ns || session.namespace;
  return (
    <>
      <header class="title">
        <h1>Apply YAML</h1>
        <span class="muted">Paste manifests. Those without a namespace go to {namespace}.</span>
        <span class="actions">
          <label>
            <input type="checkbox" checked={force} onChange={() => setForce(!force)} /> Take over fields of other
            managers
          </label>
          <button class="primary" disabled={!text.trim()} onClick={() => setReviewing(true)}>
            Review
          </button>
        </span>
      </header>
      {editor ? <editor.Editor text={text} onChange={(text) => setText(text || undefined)} /> : <Loading />}
      {isReviewing && (
        <Review
          verb="Apply"
          plan={async () => (await import("../plans")).planApply(text, session.resources, namespace, force)}
          onDone={(trace) => {
            setText(undefined);
            navigate(href(trace && session.hasRecorder ? `/applies/${trace}` : "/", { ns }));
          }}
          onClose={() => setReviewing(false)}
        />
      )}
    </>
  );
}
