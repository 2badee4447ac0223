import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { toError } from "../../api";
import { Dialog, ObjectLink } from "../../components/bits";
import { Failure, Pending } from "../../components/states";
import { count } from "../../format";
import type { Pod } from "../../types";
import { useList } from "../../watch";
import { drain, type Eviction, type Evictions } from "./drain";
import { isEvicted, losses } from "./drain-rules";
import { nodePodsPath, type Target } from "./target";

const TONES = { Waiting: "", Terminating: "info", Blocked: "warn", Failed: "bad" };
const LATECOMER: Eviction = { state: "Failed", message: "It arrived after the drain began. Drain the Node again." };

/** Shows what a drain would lose, and then the Pods that are still on the node. */
export function DrainDialog({ node, onClose }: { node: Target; onClose: () => void }): JSX.Element {
  const { items = [], isComplete, error } = useList<Pod>(nodePodsPath(node.name));
  const [run, setRun] = useState<AbortController>();
  const [evictions, setEvictions] = useState<Evictions>();
  const [failure, setFailure] = useState("");
  useEffect(() => () => run?.abort(), [run]);
  const pods = items.filter(isEvicted).sort((a, b) => losses(b).length - losses(a).length);
  const skipped = items.length - pods.length;
  const start = (): void => {
    const controller = new AbortController();
    setRun(controller);
    setFailure("");
    drain(node, pods, controller.signal, setEvictions).catch((thrown: unknown) => {
      setFailure(toError(thrown).message);
      setRun(undefined);
    });
  };
  const status = (): string => {
    const amount = count(pods.length, "Pod");
    if (!evictions) return `This cordons the Node and evicts ${amount}, as far as PodDisruptionBudgets allow.`;
    if (pods.length === 0) return "The Node is drained. It stays cordoned.";
    return `The Node is cordoned, and still has ${amount} to evict. Blocked evictions are retried until you close this dialog.`;
  };
  return (
    <Dialog title={`Drain Node ${node.name}`} onClose={onClose}>
      <div class="steps">
        {isComplete ? <p role="status">{status()}</p> : <Pending error={error} />}
        <ul class="events">
          {pods.map((pod) => (
            <Item
              key={pod.metadata.uid}
              pod={pod}
              eviction={evictions && (evictions.get(pod.metadata.uid) ?? LATECOMER)}
            />
          ))}
        </ul>
        {skipped > 0 && <p class="muted">The drain skips {count(skipped, "DaemonSet or mirror Pod")}.</p>}
      </div>
      <Failure message={failure} />
      <footer>
        <button onClick={onClose}>{run ? "Close" : "Cancel"}</button>
        {!run && (
          <button class="danger" disabled={!isComplete} onClick={start}>
            Drain
          </button>
        )}
      </footer>
    </Dialog>
  );
}

const Item = ({ pod, eviction }: { pod: Pod; eviction?: Eviction }): JSX.Element => (
  <li>
    <ObjectLink kind="pods" namespace={pod.metadata.namespace ?? ""} name={pod.metadata.name} />{" "}
    {eviction && <span class={`badge ${TONES[eviction.state]}`}>{eviction.state}</span>}
    <p class="failure">{losses(pod).join(" ")}</p>
    <p>{eviction?.message}</p>
  </li>
);
