import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { toError } from "../api";
import type { Step } from "../plans";
import { Dialog, Diff } from "./bits";
import { Failure, Loading } from "./states";

interface Props {
  /** The label of the button that makes the writes. */
  verb: string;
  plan: () => Promise<Step[]>;
  onDone: (traceId: string | undefined) => void;
  onClose: () => void;
}

/** Shows the result of a dry run, and makes the writes if the user confirms. */
export function Review({ verb, plan, onDone, onClose }: Props): JSX.Element {
  const [steps, setSteps] = useState<Step[]>();
  const [failure, setFailure] = useState("");
  const [isBusy, setBusy] = useState(false);
  const first = useRef(plan);
  useEffect(() => {
    Promise.resolve()
      .then(first.current)
      .then(setSteps, (error: unknown) => setFailure(toError(error).message));
  }, []);
  const commit = async (): Promise<void> => {
    const session = crypto.getRandomValues(new Uint32Array(4)).join("-");
    let traceId: string | undefined;
    setBusy(true);
    for (const [index, step] of (steps ?? []).entries()) {
      try {
        traceId = await step.commit(session);
      } catch (error) {
        setFailure(
          `${step.title}: ${toError(error).message}${index > 0 ? " The objects before it were written." : ""}`,
        );
        return setBusy(false);
      }
    }
    onDone(traceId);
  };
  return (
    <Dialog title="Review the changes" onClose={onClose}>
      <div class="steps">
        {!steps && !failure && <Loading label="Making a dry run…" />}
        {steps?.map((step) => (
          <>
            <h3>{step.title}</h3>
            {step.isUnchecked && <p class="muted">It has had no dry run, because it needs an object before it.</p>}
            {step.diff ? <Diff text={step.diff} /> : <p class="muted">Nothing changes.</p>}
          </>
        ))}
      </div>
      <Failure message={failure} />
      <footer>
        <button onClick={onClose}>Cancel</button>
        <button class="primary" disabled={!steps || isBusy} onClick={() => void commit()}>
          {verb}
        </button>
      </footer>
    </Dialog>
  );
}
