import type { JSX } from "preact";

import { sortRows } from "../../cells";
import { Card, ObjectLink } from "../../components/bits";
import { Cell } from "../../components/cell";
import { Empty, Pending } from "../../components/states";
import { count } from "../../format";
import { useTable } from "../../watch";
import { nodePodsPath } from "./target";

const COLUMNS = ["Ready", "Status", "Restarts", "Age"];

export function NodePods({ node }: { node: string }): JSX.Element {
  const { items, columns, error } = useTable(nodePodsPath(node));
  const shown = [...columns.entries()].filter(([, column]) => COLUMNS.includes(column.name));
  return (
    <Card title="Pods" aside={<span class="muted">{items && count(items.length, "Pod")}</span>}>
      {!items ? (
        <Pending error={error} />
      ) : items.length === 0 ? (
        <Empty title="No Pods" />
      ) : (
        <div class="scroll" tabIndex={0}>
          <table class="rows">
            <thead>
              <tr>
                <th>Name</th>
                {shown.map(([, column]) => (
                  <th>{column.name}</th>
                ))}
              </tr>
            </thead>
            <tbody>
              {sortRows(items, columns, "").map((row) => (
                <tr key={row.metadata.uid}>
                  <td>
                    <ObjectLink kind="pods" namespace={row.metadata.namespace ?? ""} name={row.metadata.name} />
                  </td>
                  {shown.map(([index, column]) => (
                    <td>
                      <Cell column={column} row={row} index={index} />
                    </td>
                  ))}
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </Card>
  );
}
