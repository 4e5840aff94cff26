// Reads all pages of a list.

import { TenureError } from "./errors.ts";
import type { Reply, Request, Transport } from "./transport.ts";

export interface Page {
  revision: number;
  next?: string | null;
  more?: boolean;
}

/** Yields the first page, and then the following pages of the list at `path`. */
export async function* pages<T extends Page>(http: Transport, path: string, request: Request, first?: Reply<T>) {
  let page = first ?? (await http.send<T>("GET", path, request));
  for (;;) {
    const { next, more } = page.json;
    if (more && !next) {
      throw new TenureError(`${page.node} is too old to continue a list`, { code: "usage", hint: "upgrade the node" });
    }
    yield page;
    if (!next) return;
    page = await http.send<T>(
      "GET",
      `${path}${path.includes("?") ? "&" : "?"}after=${encodeURIComponent(next)}`,
      request,
    );
  }
}
