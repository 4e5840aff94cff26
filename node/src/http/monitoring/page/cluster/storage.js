// Storage in the overview: memory, the archive, the quotas of prefixes, and the disk of a node.

import { Cached, read } from "./api.js";
import { facts, h, table, warning } from "./dom.js";
import { counted, size, span } from "./words.js";

/** @typedef {{prefix: string, quota_bytes: number, taken_bytes: number}} PrefixQuota */

/** The used part of a quota from which on the node reports a problem, in percent. */
const TIGHT = 90;

/** @type {Cached<{prefixes?: PrefixQuota[]} | Error>} */
const quotas = new Cached(3000, 30_000);

/** Returns nothing if the node cannot determine the memory at the moment. @param {any} status */
export async function storage({ memory, archive }) {
  if (!memory) return null;
  const { taken_bytes: taken, quota_bytes: quota } = memory;
  const isUsed = archive?.is_on || archive?.tasks > 0;
  const found = await quotas.latest(() => read("/v1/quota").catch((error) => error));
  return h("section", { id: "storage" }, h("h2", {}, "Storage on each voter"), facts([
    ["Memory", `${size(taken)} of ${size(quota)} (${percentOf(taken, quota)} % of the quota)`],
    ["Archive", isUsed ? `${counted(archive.tasks, "task")}, ${size(archive.disk_bytes)} on disk`
      : archive && "off: finished tasks stay in memory"],
    ["Result retention", isUsed && retention(archive)],
  ]), found instanceof Error ? warning(`The quotas could not be read: ${found.message}`) : prefixes(found?.prefixes));
}

/** @param {{used_percent: number, total_bytes: number, is_nearly_full: boolean} | undefined} found */
export const disk = (found) =>
  (found ? meter(found.used_percent, found.is_nearly_full, ` of ${size(found.total_bytes)}`) : "–");

/** Returns the table of the prefixes that have a quota, the fullest first. @param {PrefixQuota[]} all */
function prefixes(all = []) {
  const rows = all.map((one) => ({ ...one, percent: percentOf(one.taken_bytes, one.quota_bytes) }))
    .sort((one, other) => other.percent - one.percent)
    .map(({ prefix, percent, taken_bytes: taken, quota_bytes: quota }) =>
      [h("code", {}, prefix), meter(percent, percent >= TIGHT), size(taken), size(quota)]);
  return rows.length > 0 && h("div", { id: "quotas" }, table(["Prefix", "Used", "Data", "Quota"], rows));
}

/** @param {number} taken @param {number} limit */
const percentOf = (taken, limit) => (limit ? Math.floor(100 * taken / limit) : 100);

/** @param {number} percent @param {boolean} isTight */
const meter = (percent, isTight, suffix = "") => h("div", { class: `progress${isTight ? " odd" : ""}` },
  h("progress", { value: percent, max: 100, "aria-label": "Used" }),
  h("span", { class: "whole" }, isTight && "⚠ ", `${percent} %${suffix}`));

/** @param {{retention_ms: number, trimmed_to_ms: number | null, retained_max_bytes: number}} archive */
const retention = ({ retention_ms: wanted, trimmed_to_ms: reach, retained_max_bytes: limit }) => [
  wanted ? span(wanted) : "off",
  reach !== null && h("span", { class: "odd" }, ` ⚠ trimmed to ${span(reach)} by the size limit of ${size(limit)}`),
];
