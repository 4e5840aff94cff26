// The buttons that change the cluster, and the messages about their results.
//
// A message stands beside its buttons. If the view does not have them any more, it stands at the lower edge of the window.

import { Refused, clearCaches, reason } from "./api.js";
import { button, byId, flow, h, prose, show } from "./dom.js";

/**
 * @typedef {object} Action
 * @property {string} text the text of its button
 * @property {string | ((form: HTMLFormElement) => unknown)} [ask] a question to confirm, or a dialog that returns the
 *   argument of `run`, or nothing to cancel
 * @property {(given: any) => Promise<any>} run
 * @property {string | ((result: any) => string)} done the message after a success
 * @property {() => Parts} [progress] the message while it runs
 */
/**
 * @typedef {{
 *   look: "pending" | "good" | "bad", parts: () => Parts, needsMaster?: boolean, hasSeenOutage?: boolean,
 * }} Message
 * @typedef {import("./dom.js").Parts} Parts
 */

/** Time for which a success is shown, in milliseconds. */
const TOLD_FOR = 15_000;

/** @type {Map<string, Message>} The message of each group of buttons. */
const messages = new Map();

/**
 * Returns a group of buttons, of which one acts at a time. An empty group is the place for the message of its last action.
 * @param {string} subject the object that they change, such as "job render"
 * @param {(Action | false | null | undefined | "")[]} all
 * @param {string} key identifies that object
 */
export function actions(subject, all, key = subject) {
  const one = (/** @type {Action} */ action) => {
    const onclick = (/** @type {MouseEvent} */ event) => {
      event.preventDefault();
      // The second click of a double click may hit a button that the first one has brought there.
      if (event.detail > 1 || messages.get(key)?.look === "pending") return;
      const { ask = () => true } = action;
      const given = typeof ask === "string" ? confirm(ask) : ask(/** @type {any} */ (event.currentTarget).form);
      if (given) void perform(key, `${action.text} (${subject})`, action, given);
    };
    // With the keys, a refresh never gives the focused button another meaning.
    return h("button", { "data-key": action.text, onclick }, action.text);
  };
  return h("div", { class: "actions", role: "group", "aria-label": subject, "data-key": key },
    flow(all.map((action) => action && one(action))),
    h("div", { role: "status", "data-own": true, "data-place": key }));
}

/** @param {string} key @param {string} title @param {Action} action @param {unknown} given */
async function perform(key, title, { run, done, progress }, given) {
  /** @type {Message} */
  const message = { look: "pending", parts: progress ?? (() => `${title} …`) };
  messages.set(key, message);
  reveal(key);
  try {
    const result = await run(given);
    const text = typeof done === "string" ? done : done(result);
    Object.assign(message, { look: "good", parts: () => `✓ ${text}` });
    setTimeout(() => { if (messages.get(key) === message) dismiss(key); }, TOLD_FOR);
  } catch (error) {
    const close = () => button("Dismiss", () => dismiss(key));
    const parts = () => [`✕ ${title}: `, ...prose(reason(error)), " ", close()];
    Object.assign(message, { look: "bad", parts, needsMaster: error instanceof Refused && error.isOutage });
  }
  reveal(key);
  clearCaches();
  dispatchEvent(new Event("acted"));
}

/** Draws the messages, and scrolls to this one if its buttons are in sight. @param {string} key */
function reveal(key) {
  const group = drawMessages().get(key)?.parentElement;
  const top = group?.getBoundingClientRect().top ?? -1;
  if (top >= 0 && top < innerHeight) group?.scrollIntoView({ block: "nearest" });
}

/** Draws the messages, and returns the places that the view has for them. */
export function drawMessages() {
  const places = new Map([...document.querySelectorAll("[data-place]")]
    .map((place) => [place.getAttribute("data-place") ?? "", place]));
  const drawn = (/** @type {string} */ key) => {
    const message = messages.get(key);
    return message && h("div", { class: `message ${message.look}`, "data-key": key }, message.parts());
  };
  places.forEach((place, key) => show(place, drawn(key)));
  show(byId("messages"), [...messages.keys()].filter((key) => !places.has(key)).map(drawn));
  return places;
}

/** Removes the message of a group, or of all groups, unless the action is still running. @param {string} [only] */
export function dismiss(only) {
  for (const [key, { look }] of messages) {
    if (look !== "pending" && key === (only ?? key)) messages.delete(key);
  }
  drawMessages();
}

/**
 * Removes the failures whose cause was an outage that has ended. A failure that no visible outage explains stays.
 * @param {boolean} hasMaster
 */
export function followOutage(hasMaster) {
  for (const [key, message] of messages) {
    if (hasMaster && message.needsMaster && message.hasSeenOutage) dismiss(key);
    message.hasSeenOutage = !hasMaster;
  }
}
