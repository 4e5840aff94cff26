// The frame of the web UI: navigation, search, refresh, messages and the token.

import { dismiss, drawMessages, followOutage } from "./actions.js";
import { actors } from "./actors.js";
import * as api from "./api.js";
import { address, bad, byId, field, h, prose, remark, show, warning } from "./dom.js";
import { events } from "./events.js";
import { history } from "./history.js";
import { jobs } from "./jobs.js";
import { keys } from "./keys.js";
import { countVoters, staleMark } from "./outage.js";
import { overview } from "./overview.js";
import { kinds, schedules } from "./plans.js";
import { rights } from "./rights.js";
import { search } from "./search.js";
import { tasks } from "./tasks.js";
import { badge } from "./words.js";
import { workers } from "./workers.js";

/**
 * The data that all views need.
 * @typedef {object} Context
 * @property {string[]} path the parts of the address after the name of the view
 * @property {URLSearchParams} query the parameters of the address
 * @property {any} status the answer of `/v1/status`
 * @property {any[]} members the nodes
 * @property {number} now the time of the cluster in milliseconds
 * @property {(address: string) => void} go opens another view
 * @property {(address: string) => undefined} redirect replaces this view with another, unless the user has left it
 * @property {() => Promise<void>} refresh shows the view again immediately
 */
/** @typedef {(context: Context) => Promise<import("./dom.js").Parts>} View */

/** @type {Record<string, [string, View]>} */
const VIEWS = {
  overview: ["Overview", overview], tasks: ["Tasks", tasks], history: ["History", history], jobs: ["Jobs", jobs],
  workers: ["Workers", workers], keys: ["Keys", keys], rights: ["Locks", rights], actors: ["Actors", actors],
  schedules: ["Schedules", schedules], kinds: ["Task types", kinds], events: ["Events", events],
  search: ["Search", search],
};
/** Shortest time between two refreshes, in milliseconds. */
const EVERY = 1000;

/** The number of the newest refresh. Older ones show nothing. */
let turn = 0;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let timer;
let isKnown = false;
/** True if the web UI was loaded again because of another cluster, until the user opens another view. */
let wasReplaced = window.history.state === "replaced";
window.history.replaceState(null, "");
/** @type {any} The response of `/v1/status` in the last refresh, if there was one. */
let lastStatus;
/** The address of the present view, without its parameters. */
let present = "";

const go = (/** @type {string} */ address) => { location.hash = address; };

/** @returns {{name: string, path: string[], query: URLSearchParams}} */
function place() {
  const [path = "", query = ""] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  const [name = "", ...rest] = path.split("/").map((part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  });
  return { name: Object.hasOwn(VIEWS, name) ? name : "overview", path: rest, query: new URLSearchParams(query) };
}

/** Shows the messages above the view. @param {string} [problem] */
function notify(problem) {
  const moved = api.hasMoved() &&
    h("p", { class: "odd" }, `⚠ ${location.host} did not respond. The web UI is reading from ${api.where()}. `,
      h("a", { href: api.address() }, "Open it there"));
  const replaced = wasReplaced && warning("Another cluster responds at this address, so the web UI was loaded again.");
  const stale = lastStatus && staleMark(lastStatus, place().name !== "overview");
  show(byId("notice"), [stale, moved, replaced, problem && h("p", { class: "bad" }, prose(`✕ ${problem}`))]);
  followOutage(Boolean(lastStatus?.master_is_fresh));
}

/** @param {any} status @param {any[]} members */
function head(status, members) {
  byId("cluster").textContent = status.cluster;
  const master = status.master_is_fresh
    ? [badge("master"), ` ${status.master_label}`]
    : [bad("no master")];
  const { token, role } = api.own();
  show(byId("health"), [...master, ` · ${countVoters(status, members).text} · from ${status.label}`,
    token && ` · ${token} (${role})`]);
}

/** Updates the navigation. Returns true if another view was opened. */
function navigate() {
  const { name, path } = place();
  const link = (/** @type {[string, [string, View]]} */ [id, [title]]) =>
    h("a", { href: `#/${id}`, "aria-current": id === name && "page" }, title);
  show(byId("nav"), Object.entries(VIEWS).filter(([id]) => id !== "search").map(link));
  // On a narrow screen, the names do not all fit. The filters of nodes and workers lie far below, and stay in sight.
  const staysPut = present === name && ["overview", "workers"].includes(name);
  if (!staysPut) byId("nav").querySelector("[aria-current]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
  document.title = `${VIEWS[name][0]} · Tenure`;
  const before = present;
  present = [name, ...path].join("/");
  return present !== before;
}

/** Reads everything again, and shows it. */
async function refresh() {
  const mine = ++turn;
  clearTimeout(timer);
  const { name, path, query } = place();
  let [pause, hasStatus] = [EVERY, false];
  void api.returnHome();
  byId("sign-out").hidden = !api.hasToken();
  try {
    if (!isKnown) {
      await api.readAccess();
      isKnown = true;
    }
    const [status, { members }] = await Promise.all([api.read("/v1/status", 0), api.read("/v1/members", 0)]);
    if (api.isReplaced(status.cluster_id)) return;
    api.remember(members);
    // The page reads at most 1,000 nodes per second.
    pause = Math.max(EVERY, members.length);
    const now = status.tasks?.time_ms ?? 0;
    if (mine !== turn) return;
    [lastStatus, hasStatus] = [status, true];
    head(status, members);
    notify();
    /** @type {Context["redirect"]} */
    const redirect = (to) => { if (mine === turn) location.replace(to); };
    const parts = await VIEWS[name][1]({ path, query, status, members, now, go, redirect, refresh });
    if (mine !== turn) return;
    show(byId("main"), parts);
    byId("main").classList.remove("stale");
  } catch (error) {
    if (mine !== turn) return;
    if (!hasStatus) {
      lastStatus = undefined;
      show(byId("health"), bad("state unknown"));
    }
    if (error instanceof api.Refused && error.status === 401) return login(error.message);
    fail(api.reason(error));
  }
  drawMessages();
  byId("main").ariaBusy = null;
  if (!document.hidden) timer = setTimeout(refresh, pause);
}

/** Shows why a refresh has failed: above the last view, or in its place if there is none. @param {string} why */
function fail(why) {
  const hasView = byId("main").querySelector("h1") !== null;
  notify(hasView ? `${why}. The view below is not up to date.` : undefined);
  byId("main").classList.toggle("stale", hasView);
  if (hasView) return;
  show(byId("main"), h("section", { id: "unavailable", class: "alarm" }, h("h2", {}, "This view cannot be shown"),
    h("p", {}, prose(why)), remark("The web UI keeps trying.")));
}

/** @param {string} why */
function login(why) {
  isKnown = false;
  show(byId("login-why"), prose(why));
  const dialog = /** @type {HTMLDialogElement} */ (byId("login"));
  if (!dialog.open) dialog.showModal();
}

byId("login-form").onsubmit = (event) => {
  event.preventDefault();
  const input = /** @type {HTMLInputElement} */ (byId("token"));
  api.setToken(input.value.trim());
  input.value = "";
  /** @type {HTMLDialogElement} */ (byId("login")).close();
  void refresh();
};
// Without a token there is nothing to show.
byId("login").oncancel = (event) => event.preventDefault();

// A new page keeps nothing that was read with the token.
byId("sign-out").onclick = () => {
  api.forgetToken();
  location.reload();
};

byId("search").onsubmit = (event) => go(address("search", { text: field(event, "text") }));

// The address names the view, so this link must not change it.
byId("skip").onclick = (event) => {
  event.preventDefault();
  byId("main").focus();
};

addEventListener("hashchange", () => {
  // A filter changes only the parameters, and the focus stays where it is.
  if (navigate()) {
    show(byId("main"), h("p", { class: "dim" }, "Loading …"));
    byId("main").focus({ preventScroll: true });
  }
  byId("main").ariaBusy = "true";
  wasReplaced = false;
  dismiss();
  void refresh();
});
addEventListener("acted", () => void refresh());
document.addEventListener("visibilitychange", () => { if (!document.hidden) void refresh(); });
navigate();
void refresh();
