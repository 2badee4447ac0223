import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

export type Box = "user" | "apiserver" | "store" | "bus" | "scheduler" | "controllers" | "cloud-controller" | "nodes";

/** From left to right, or from top to bottom. */
const WIRES: [Box, Box][] = [
  ["user", "apiserver"],
  ["store", "apiserver"],
  ["store", "bus"],
  ["bus", "apiserver"],
  ["apiserver", "scheduler"],
  ["apiserver", "controllers"],
  ["apiserver", "cloud-controller"],
  ["apiserver", "nodes"],
];

function route(from: DOMRect, to: DOMRect): string {
  if (from.right > to.left) return `M${from.x + from.width / 2},${from.bottom} V${to.top}`;
  const [y1, y2, middle] = [from.y + from.height / 2, to.y + to.height / 2, (from.right + to.left) / 2];
  return `M${from.right},${y1} C${middle},${y1} ${middle},${y2} ${to.left},${y2}`;
}

/** Connects the boxes of its parent. The wire between `from` and `to` shows a flow in that direction. */
export function Wires({ from, to }: { from?: Box; to?: Box }): JSX.Element {
  const svg = useRef<SVGSVGElement>(null);
  const [paths, setPaths] = useState<string[]>([]);
  useEffect(() => {
    const parent = svg.current?.parentElement;
    if (!parent) return;
    const find = (name: Box): Element | null => parent.querySelector(`[data-box="${name}"]`);
    const rectangle = (box: Element): DOMRect => {
      const origin = parent.getBoundingClientRect();
      const { x, y, width, height } = box.getBoundingClientRect();
      const zoom = origin.width / parent.offsetWidth;
      return new DOMRect((x - origin.x) / zoom, (y - origin.y) / zoom, width / zoom, height / zoom);
    };
    const path = (wire: Box[]): string => {
      const [from, to] = wire.map(find);
      return from && to ? route(rectangle(from), rectangle(to)) : "";
    };
    const observer = new ResizeObserver(() => setPaths(WIRES.map(path)));
    [parent, ...parent.querySelectorAll("[data-box]")].forEach((element) => observer.observe(element));
    return () => observer.disconnect();
  }, []);
  return (
    <svg ref={svg} class="wires" aria-hidden="true">
      {WIRES.map(([a, b], index) => (
        <path d={paths[index]} class={a === from && b === to ? "flow" : a === to && b === from ? "flow back" : ""} />
      ))}
    </svg>
  );
}
