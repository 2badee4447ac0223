import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";

import { toError } from "../api";
import { Dialog } from "./bits";
import { Failure } from "./states";

interface Props {
  title: string;
  verb: string;
  onSubmit: (form: FormData) => Promise<unknown>;
  onClose: () => void;
  children: ComponentChildren;
}

/** Closes once its request has succeeded. After a failure it keeps what the user has typed. */
export function FormDialog({ title, verb, onSubmit, onClose, children }: Props): JSX.Element {
  const [failure, setFailure] = useState("");
  const [isBusy, setBusy] = useState(false);
  const fail = (error: unknown): void => {
    setFailure(toError(error).message);
    setBusy(false);
  };
  return (
    <Dialog title={title} onClose={onClose}>
      <form
        onSubmit={(event) => {
          event.preventDefault();
          setBusy(true);
          onSubmit(new FormData(event.currentTarget)).then(onClose, fail);
        }}
      >
        {children}
        <Failure message={failure} />
        <footer>
          <button type="button" onClick={onClose}>
            Cancel
          </button>
          <button class={verb === "Delete" ? "danger" : "primary"} disabled={isBusy}>
            {verb}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}
