// Typed requests to a node. The client and the worker share this module.

import createClient from "openapi-fetch";
import type { components, paths } from "./openapi.js";

export type Schemas = components["schemas"];
export type Api = ReturnType<typeof connect>;

/** A request that a node rejected, or that got no response. */
export class TenureError extends Error {
  override name = "TenureError";
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number;
  /** The node's error code, such as `unknown-kind`. Errors of proxies and of the network have no code. */
  readonly code?: string;

  constructor(message: string, status: number, code?: string) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/** Returns true if the same request may succeed later, or at another node. */
export function isTransient(error: unknown): boolean {
  return error instanceof TenureError && [0, 408, 429, 502, 503, 504].includes(error.status);
}

export function hasStatus(error: unknown, ...statuses: number[]): boolean {
  return error instanceof TenureError && statuses.includes(error.status);
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

/** The addresses of the nodes, in the order in which to try them. */
export class Nodes {
  #addresses: string[];

  constructor(addresses = (process.env.TENURE_NODES ?? "127.0.0.1:7480").split(",")) {
    if (addresses.length === 0) throw new RangeError("the list of nodes is empty");
    this.#addresses = addresses;
  }

  get first(): string {
    return this.#addresses[0] ?? "";
  }

  /** Returns all nodes, with this node as the last. */
  after(node: string): string[] {
    return [...this.#addresses.filter((other) => other !== node), node];
  }

  /** Moves a node to the end of the list. */
  demote(node: string): void {
    this.#addresses = this.after(node);
  }
}

/** Returns the API of the node at `HOST:PORT` or at a URL. Each request has a time limit, because a node may hang. */
export function connect(node: string, timeoutMs: number) {
  const token = process.env.TENURE_TOKEN;
  return createClient<paths>({
    baseUrl: node.includes("://") ? node : `http://${node}`,
    headers: token ? { Authorization: `Bearer ${token}` } : {},
    fetch: (request) => fetch(request, { signal: AbortSignal.timeout(Math.ceil(timeoutMs)) }),
  });
}

/** Returns the body of a successful response, or throws a `TenureError`. */
export async function unwrap<Body>(
  request: Promise<{ data?: Body; error?: Partial<Schemas["Problem"]> | string; response: Response }>,
): Promise<Body> {
  const { data, error, response } = await request.catch((failure: unknown) => {
    // `fetch` only says "fetch failed", and keeps the reason in `cause`.
    const reason = failure instanceof Error ? (failure.cause ?? failure) : failure;
    throw new TenureError(`no response: ${messageOf(reason)}`, 0);
  });
  if (data !== undefined) return data;
  // A proxy may send an error page instead of a problem document.
  const { detail = `HTTP ${response.status}`, hint, code } = typeof error === "object" ? { ...error } : {};
  throw new TenureError(hint ? `${detail} (${hint})` : detail, response.status, code);
}

/** Parses a payload or an output. This example uses JSON for both, but Tenure accepts any bytes. */
export function parseJson(text: string | null | undefined, encoding: Schemas["Encoding"] | null | undefined): unknown {
  return text ? JSON.parse(encoding === "base64" ? Buffer.from(text, "base64").toString() : text) : null;
}
