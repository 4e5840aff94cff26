// Requests to the cluster. If the node does not respond, the web UI switches to another node.

/** @typedef {{code?: string, detail?: string, hint?: string, maybe_applied?: boolean}} Problem */
/** @typedef {Record<string, string>} Fields */
/** @typedef {{method?: string, body?: unknown, headers?: Fields, wait?: number}} Options */
/** @typedef {{token: string | null, role: string, prefix: string}} Access */

const ROLES = ["observer", "backup", "submitter", "operator", "admin"];
const TOKEN = "tenure-token";
/** Time for which a node may be silent, in milliseconds. */
const PATIENCE = 2000;
/** Additional time for answers that need a search or another node, in milliseconds. */
const SEARCH = 4000;
/** Smallest difference between two clocks that the web UI corrects, in milliseconds. */
const SKEW_MIN = 2000;
/** The pause after a cached read, as a multiple of its duration. */
const REST = 50;
/** Time for which a view waits for an answer that it can do without, in milliseconds. */
const GRACE = 300;
/** Maximum number of nodes that the web UI tries when its node does not respond. */
const OTHERS_MAX = 32;
const MAYBE = ". The change may or may not have been made.";

/** An answer that is an error. */
export class Refused extends Error {
  /** @param {number} status 0 if there was no response @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
    this.isOutage = [0, 502, 503, 504].includes(status);
  }
}

/** The address of the node that has served the web UI. Behind a proxy, it may have a path. */
const HOME = new URL("..", import.meta.url).href.slice(0, -1);
/** The address of the node that answers. */
let node = HOME;
/** @type {string[]} The origins of some other nodes, those with the log first. */
let others = [];
/** @type {string | null} The id of the cluster that the web UI shows. Any other cluster refuses its changes. */
let cluster = null;
/** @type {Access} */
let access = { token: null, role: "observer", prefix: "" };
/** @type {Promise<void> | null} */
let moving = null;
let isAskingHome = false;
/** The time by which the clock of the node is ahead of that of the browser, in milliseconds. */
let skew = 0;
/** A part of the key of each cached answer. */
let generation = 0;

export const where = () => new URL(node).host;
export const hasMoved = () => node !== HOME;
export const address = () => `${node}/ui${location.hash}`;
export const own = () => access;
/** Returns the date of the node in milliseconds, so that ages are right in a browser with a wrong clock. */
export const clock = () => Date.now() + skew;
/** Returns the text of an error. @param {unknown} error */
export const reason = (error) => (error instanceof Error ? error.message : String(error));

/** Returns true if the client has this role or a higher one. @param {string} role */
export const may = (role) => ROLES.indexOf(access.role) >= ROLES.indexOf(role);

/** @param {string} token */
export function setToken(token) {
  sessionStorage.setItem(TOKEN, token);
  clearCaches();
}

export const hasToken = () => sessionStorage.getItem(TOKEN) !== null;
export const forgetToken = () => sessionStorage.removeItem(TOKEN);

/**
 * Sends one request to one node.
 * @param {string} origin
 * @param {string} path
 * @param {Options} options
 * @returns {Promise<Response>}
 */
async function send(origin, path, { method = "GET", body, headers = {}, wait = SEARCH }) {
  const token = sessionStorage.getItem(TOKEN);
  const all = new Headers(headers);
  if (token) all.set("authorization", `Bearer ${token}`);
  // Shows the node that no other site has made this request, whatever host name a proxy has.
  if (origin === HOME) all.set("x-same-origin", "1");
  if (method !== "GET" && cluster) all.set("x-only-cluster", cluster);
  if (body !== undefined) all.set("content-type", "application/json");
  const patience = wait + (method === "GET" ? PATIENCE : 5 * PATIENCE);
  return fetch(origin + path, {
    method, headers: all, body: JSON.stringify(body),
    cache: "no-store", credentials: "same-origin", signal: AbortSignal.timeout(patience),
  });
}

/** Finds another node of the same cluster that answers. */
async function move() {
  const from = node;
  const asked = others.filter((origin) => origin !== from).map(async (origin) => {
    const response = await send(origin, "/v1/status", { wait: 0 });
    const status = response.ok ? await response.json() : null;
    if (!status || (cluster && status.cluster_id !== cluster)) throw new Error("another cluster");
    return origin;
  });
  node = await Promise.any(asked);
  others = [from, ...others.filter((origin) => origin !== node && origin !== from)];
}

/** Returns to the node that has served the web UI, if it responds again. */
export async function returnHome() {
  if (!hasMoved() || isAskingHome) return;
  isAskingHome = true;
  try {
    const response = await send(HOME, "/v1/status", { wait: 0 });
    const id = response.ok && (await response.json()).cluster_id;
    if (isId(id) || response.status === 401) node = HOME;
    isReplaced(id);
  } catch {
    // The next refresh asks again.
  }
  isAskingHome = false;
}

/** A node that has not joined a cluster reports zeros. @param {string | false} id */
const isId = (id) => /[^0]/.test(id || "");

/**
 * Returns true if this is the id of another cluster. The web UI is then loaded again, because task ids and revisions
 * have another meaning there, and only a new document is sure to have none of them in a cache or a form.
 * @param {string} id
 */
export function isReplaced(id) {
  if (isId(id)) cluster ??= id;
  if (!isId(id) || id === cluster) return false;
  history.replaceState("replaced", "");
  if (hasMoved()) location.assign(address());
  else location.reload();
  return true;
}

/**
 * Sends a request, and returns the answer. A read is repeated at another node if this one does not answer.
 * @param {string} path
 * @param {Options} [options]
 * @returns {Promise<Response>}
 */
export async function ask(path, options = {}) {
  const isRead = (options.method ?? "GET") === "GET";
  if (/[^!-~]/.test(sessionStorage.getItem(TOKEN) ?? "")) throw new Refused(401, "the token is not valid");
  // Browsers resolve these parts of a path, even if they are escaped.
  if (/^[^?]*\/\.\.?([/?]|$)/.test(path)) {
    throw new Refused(400, "the names `.` and `..` cannot be part of a URL; use the command line");
  }
  const asked = node;
  const response = await send(asked, path, options).catch(async () => {
    if (node === asked) await (moving ??= move().finally(() => { moving = null; }));
    return isRead ? send(node, path, options) : null;
  }).catch(() => null);
  if (!response) throw new Refused(0, isRead ? "no node responds" : `the node did not respond${MAYBE}`);
  compareClocks(response);
  if (response.ok) return response;
  // A response that is not JSON comes from a proxy.
  /** @type {Problem} */
  const problem = await response.json().catch(() => ({ maybe_applied: !isRead && response.status >= 500 }));
  // The hint about tokens is for the command line. The dialog has its own.
  const hint = response.status !== 401 && problem.hint ? ` (${problem.hint})` : "";
  const message = problem.detail ?? `the response has the status ${response.status}`;
  throw new Refused(response.status, message + hint + (problem.maybe_applied ? MAYBE : ""));
}

/** @param {Response} response */
function compareClocks(response) {
  // The header has whole seconds, and is hidden in an answer of another origin.
  const ahead = Date.parse(response.headers.get("date") ?? "") + 500 - Date.now();
  if (!Number.isNaN(ahead)) skew = Math.abs(ahead) > SKEW_MIN ? ahead : 0;
}

/**
 * Reads a document. The node answers from its own state, so this works without a master, too.
 * @param {string} path
 * @param {number} [wait] the time limit for the node, in milliseconds; 0 if it must respond immediately
 * @returns {Promise<any>}
 */
export const read = async (path, wait) => JSON.parse(await readText(path, wait));

/** Reads a document in the same way, and returns its text. @param {string} path @param {number} [wait] */
export async function readText(path, wait) {
  const stale = `${path}${path.includes("?") ? "&" : "?"}stale`;
  /** @type {Fields} */
  const headers = { accept: "application/json" };
  if (wait) headers["x-timeout-ms"] = String(wait);
  const response = await ask(stale, { headers, wait });
  return response.text();
}

/**
 * Fails if these fields of an object differ from the shown ones. It guards a change that takes no revision.
 * @param {string} path @param {any} shown @param {string[]} fields
 */
export async function requireUnchanged(path, shown, fields) {
  const present = await (await ask(path, { headers: { accept: "application/json" } })).json();
  if (fields.some((field) => present[field] !== shown[field])) {
    throw new Error("it has changed since it was shown, so nothing was done");
  }
}

/**
 * Returns the answer of a read, or null if the object does not exist.
 * @template T
 * @param {Promise<T>} answer
 */
export const optional = (answer) => answer.catch((error) => {
  if (error instanceof Refused && error.status === 404) return null;
  throw error;
});

/**
 * The answer of a read that costs too much for every refresh.
 * @template T
 */
export class Cached {
  /** @type {{key: string, answer: Promise<T>, until: number} | null} */
  #entry = null;
  /** @type {{key: string, answer: T} | undefined} */
  #last;

  /**
   * @param {number} least the time for which an answer is kept, in milliseconds
   * @param {number} most the limit to which this time grows if the read is slow
   * @param {number} rest the time between these limits, as a multiple of the duration of the read
   */
  constructor(least, most, rest = REST) {
    this.lifetime = (/** @type {number} */ took) => Math.min(most, Math.max(least, took * rest));
  }

  /** Returns a cache that reads at each refresh, unless that takes more than a fifth of the time. */
  static live() {
    return new Cached(0, 30_000, 4);
  }

  /** Returns the kept answer for this key, or loads it. @param {string} key @param {() => Promise<T>} load */
  read(key, load) {
    const begin = performance.now();
    const whole = `${generation} ${node} ${key}`;
    if (this.#entry?.key !== whole || this.#entry.until < begin) {
      const entry = { key: whole, answer: load(), until: Infinity };
      entry.answer.then(
        () => { entry.until = performance.now() + this.lifetime(performance.now() - begin); },
        () => { entry.until = 0; });
      this.#entry = entry;
    }
    return this.#entry.answer;
  }

  /**
   * Reads in the same way, but returns the previous answer for this key, if any, during a slow load.
   * @param {() => Promise<T>} load
   */
  async latest(load, key = "") {
    const fresh = this.read(key, load).then((answer) => { this.#last = { key, answer }; });
    await waitAtMost(GRACE, fresh);
    return this.#last?.key === key ? this.#last.answer : undefined;
  }
}

/** Waits for work, which goes on if it takes longer. @param {number} ms @param {Promise<void>} work */
export const waitAtMost = (ms, work) => Promise.race([work, new Promise((done) => setTimeout(done, ms))]);

/** Makes every cache read again. */
export function clearCaches() {
  generation += 1;
}

/**
 * Changes something, and returns the answer.
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {{edition?: string, wait?: number}} [options] the edition that the user has seen, and the time that the node
 *   may need, in milliseconds
 * @returns {Promise<any>}
 */
export const change = async (method, path, body, { edition, wait } = {}) =>
  (await ask(path, { method, body, wait, headers: edition ? { "if-match": edition } : {} })).json();

/** Reads the permissions of the client. */
export async function readAccess() {
  access = await read("/v1/access");
}

/** Remembers the nodes to which the web UI can switch. @param {any[]} members */
export function remember(members) {
  const isLocal = (/** @type {string} */ host) => /^(localhost|127\.[\d.]+|\[::1\])$/.test(host);
  const isHere = isLocal(location.hostname);
  const usable = members.filter((member) => member.http && !member.foreign_cluster && member.state !== "left");
  // The policy of the page allows only the first nodes in this order.
  const rank = (/** @type {any} */ member) => 2 * Number(member.role === "member") + Number(member.state !== "alive");
  usable.sort((one, other) => rank(one) - rank(other) || (one.node < other.node ? -1 : 1));
  // An address on loopback belongs to the machine of the browser.
  const origins = usable.map((member) => new URL(`${location.protocol}//${member.http}`));
  others = origins.filter((url) => isHere || !isLocal(url.hostname)).slice(0, OTHERS_MAX).map((url) => url.origin);
}

/** @param {string} text */
export const enc = (text) => encodeURIComponent(text);
