import dagre from "@dagrejs/dagre";
import type { JSX } from "preact";

import { Empty } from "../../components/states";
import { findResource, objectHref, useSession } from "../../session";
import type { Relation, Vertex } from "../../types";
import type { Target } from "./target";

const [WIDTH, HEIGHT, MAX_NAME] = [186, 44, 20];

const id = ({ kind, namespace, name }: Vertex): string => `${kind} ${namespace}/${name}`;
/** Generated names differ at their end. */
const shorten = (name: string): string =>
  name.length > MAX_NAME ? `${name.slice(0, MAX_NAME - 8)}…${name.slice(-7)}` : name;

export function Graph({ relations, target }: { relations: Relation[]; target: Target }): JSX.Element {
  const { resources } = useSession();
  if (relations.length === 0) return <Empty title="No related objects" />;
  const vertices = new Map(relations.flatMap(({ from, to }) => [from, to]).map((vertex) => [id(vertex), vertex]));
  const layout = new dagre.graphlib.Graph();
  layout.setGraph({ rankdir: "LR", nodesep: 12, ranksep: 16, marginx: 2, marginy: 2 });
  vertices.forEach((_, key) => layout.setNode(key, { width: WIDTH, height: HEIGHT }));
  relations.forEach(({ from, to }) => layout.setEdge(id(from), id(to), { width: 20, height: 1 }));
  dagre.layout(layout);
  const { width = 0, height = 0 } = layout.graph() as { width?: number; height?: number };
  const place = (vertex: Vertex): { x: number; y: number } => layout.node(id(vertex)) as { x: number; y: number };
  return (
    <svg
      class="graph"
      viewBox={`0 0 ${width} ${height}`}
      style={{ maxWidth: `${width}px` }}
      role="group"
      aria-label="Graph"
    >
      {relations.map(({ from, verb, to }) => {
        const [a, b] = [place(from), place(to)];
        const [x1, x2] = [a.x + WIDTH / 2, b.x - WIDTH / 2];
        return (
          <path
            class={verb === "owns" ? "" : "loose"}
            d={`M${x1},${a.y} C${(x1 + x2) / 2},${a.y} ${(x1 + x2) / 2},${b.y} ${x2},${b.y}`}
          >
            <title>{`${from.name} ${verb} ${to.name}`}</title>
          </path>
        );
      })}
      {[...vertices.values()].map((vertex) => {
        const [resource, { x, y }] = [findResource(resources, vertex.kind), place(vertex)];
        const isTarget = resource === target.resource && vertex.name === target.name;
        return (
          <a key={id(vertex)} href={resource && objectHref(resource, vertex.namespace, vertex.name)}>
            <g
              class={`${vertex.state ? "bad" : ""} ${isTarget ? "target" : ""}`}
              transform={`translate(${x - WIDTH / 2},${y - HEIGHT / 2})`}
            >
              <title>{`${vertex.kind} ${vertex.name}`}</title>
              <rect width={WIDTH} height={HEIGHT} rx={7} />
              <text x={10} y={17} class="kind">
                {vertex.kind}
                {vertex.state && `, ${vertex.state === "unready" ? "not ready" : vertex.state}`}
              </text>
              <text x={10} y={34}>
                {shorten(vertex.name)}
              </text>
            </g>
          </a>
        );
      })}
    </svg>
  );
}
