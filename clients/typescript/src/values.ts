// Values in requests and responses. A conversion is either exact or refused.

import { TenureError } from "./errors.ts";

/** The value of a key. */
export class Value {
  readonly key: string;
  readonly value: Uint8Array;
  /** The revision of the last write. Pass it to `put` for a compare-and-set. */
  readonly revision: number;

  /** @internal */
  constructor(key: string, value: Uint8Array, revision: number) {
    this.key = key;
    this.value = value;
    this.revision = revision;
  }

  /** The value as a string. Throws if it is not UTF-8. */
  get text(): string {
    return textOf(this.value);
  }
}

/** A value in a response. */
export interface Encoded {
  value?: string | null;
  value_encoding?: string | null;
}

export function decoded(text?: string | null, encoding?: string | null): Uint8Array {
  return Buffer.from(text ?? "", encoding === "base64" ? "base64" : "utf8");
}

export function encoded(value: string | Uint8Array): Encoded {
  return { value: Buffer.from(bytesOf(value)).toString("base64"), value_encoding: "base64" };
}

export function bytesOf(value: unknown): Uint8Array {
  if (value instanceof Uint8Array) return value;
  if (typeof value === "string" && value.isWellFormed()) return Buffer.from(value);
  throw new TypeError("a value must be a well-formed string or a Uint8Array; use JSON.stringify, for example");
}

export function textOf(bytes: Uint8Array): string {
  return UTF8.decode(bytes);
}

/** Returns an integer that the caller has given, unless it may have been rounded or is infinite. */
export function exact(integer: number, what = "a revision"): number {
  if (!Number.isSafeInteger(integer)) throw new TypeError(`${integer} is not ${what}`);
  return integer;
}

/** Returns the input or result of a task as JSON. `undefined` is the empty string. */
export function toJson(value: unknown): string {
  const text = JSON.stringify(value, function (this: Record<string, unknown>, field, part: unknown) {
    if (part === null && this[field] instanceof Date) throw new TypeError("an invalid Date is not a JSON value");
    if (typeof part === "bigint") return rawJSON(String(part));
    if (typeof part === "number" && Number.isFinite(part)) {
      // With an exponent, a large floating-point number is not read back as an integer.
      return Math.abs(part) > Number.MAX_SAFE_INTEGER ? rawJSON(part.toExponential()) : part;
    }
    // JSON.stringify would turn these into `null` or `{}`.
    const tag = Object.prototype.toString.call(part).slice("[object ".length, -1);
    if (!JSON_TAGS.has(tag)) throw new TypeError(`${typeof part === "number" ? part : `a ${tag}`} is not a JSON value`);
    return part;
  }) as string | undefined;
  return text ?? "";
}

/** Returns the input or result of a task. An integer that does not fit a number is a bigint. */
export function fromJson(bytes: Uint8Array): unknown {
  return bytes.length ? parse(textOf(bytes), (_, digits) => BigInt(digits)) : undefined;
}

/** Parses a response, and refuses a fencing token or a revision that does not fit a number. */
export function fromResponse(text: string): unknown {
  return parse(text, (field, digits) => {
    if (!["fence", "revision", "next"].includes(field)) return BigInt(digits);
    throw new TenureError(`the ${field} ${digits} does not fit a JavaScript number`, { code: "too-large" });
  });
}

function parse(text: string, onLarge: (field: string, digits: string) => unknown): unknown {
  // A reviver is slow, and every integer of at most 15 digits is safe.
  if (!/(?:^|[:,[\s-])\d{16}/.test(text)) return JSON.parse(text);
  return JSON.parse(text, (field, value: unknown, { source = "" }: { source?: string } = {}) =>
    /^-?\d+$/.test(source) && !Number.isSafeInteger(value) ? onLarge(field, source) : value,
  );
}

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const JSON_TAGS = new Set(["Object", "Array", "String", "Boolean", "Null", "Undefined"]);
// TypeScript has no declaration of this function.
const { rawJSON } = JSON as unknown as { rawJSON: (text: string) => unknown };
