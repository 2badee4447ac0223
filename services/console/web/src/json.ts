// JSON whose 64-bit integers stay exact, as BigInts. A browser without access to a number's source text rounds them.

const LONG_DIGITS = /\d{16}/;
const { rawJSON } = JSON as { rawJSON?: (text: string) => unknown };

function revive(_key: string, value: unknown, context?: { source?: string }): unknown {
  const source = context?.source ?? "";
  return typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(source) ? BigInt(source) : value;
}

/** A reviver is slow, so it is used only where it may be needed. */
export const fromJson = <T>(text: string): T => JSON.parse(text, LONG_DIGITS.test(text) ? revive : undefined) as T;

export const toJson = (value: unknown): string =>
  JSON.stringify(value, (_key, item: unknown) => {
    if (typeof item !== "bigint") return item;
    if (!rawJSON) throw new Error(`This browser cannot write the number ${item} exactly. Use kubectl.`);
    return rawJSON(String(item));
  });
