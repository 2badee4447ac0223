import { expect, test } from "@playwright/test";

import { sortRows } from "../src/cells";

const ASCENDING = {
  sizes: ["1k", "1Ki", "500Mi", "1G", "1.5Gi", "2Gi", "10Gi", "1Ti", "1P", "1Ei", "<none>"],
  amounts: ["-2", "-1", "100u", "0.25", "500m", "1", "999", "1e3", "2k"],
  durations: ["0", "500ms", "1.5s", "90s", "5m", "5m30s", "100m", "2h", "3d", "2y", ""],
  ratios: ["0/1", "0/1 of 3", "2/10", "1/2", "2/3", "1/1", "2/2", "10/10"],
  restarts: ["0", "2 (5d ago)", "3 (2m ago)", "4", "10 (3s ago)"],
  versions: ["1.9.1", "1.10", "1.11.2"],
  addresses: ["10.0.2.0/24", "10.0.10.0/24"],
  "large integers": [1234567890123456788n, 1234567890123456789n],
};

const row = (cell, name, received = 1e12) => ({ cells: [cell], metadata: { name }, received });
const sorted = (rows, name) => sortRows(rows, [{ name, type: "string" }], name).map(({ cells }) => cells[0]);

for (const [title, cells] of Object.entries(ASCENDING)) {
  test(`${title} are sorted by value`, () => {
    const rows = cells.toReversed().map((cell, index) => row(cell, `row-${index}`));
    expect(sorted(rows, "Value")).toEqual(cells);
  });
}

test("an age counts from the time at which its row arrived", () => {
  const rows = [row("<unknown>", "a"), row("5s", "b", 1e12 - 600_000), row("2m", "c")];
  expect(sorted(rows, "Last Seen")).toEqual(["2m", "5s", "<unknown>"]);
});
