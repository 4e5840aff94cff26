// The parts that appear while the node knows no working master: the mark on every view, and the next steps.

import { hasMoved, own, where } from "./api.js";
import { h, prose, small } from "./dom.js";
import { counted } from "./words.js";

/** @typedef {{node: string, label: string, role: string, state: string}} Member */

/**
 * Counts the voters, and names the missing ones. A node without the log may have no list of voters, and knows only the
 * roles of the nodes.
 * @param {{voters: string[]}} status
 * @param {Member[]} members
 */
export function countVoters({ voters }, members) {
  const byRole = members.filter(({ role, state }) => ["master", "voter"].includes(role) && state !== "left");
  const ids = voters.length ? voters : byRole.map(({ node }) => node);
  const missing = ids.flatMap((id) => {
    const member = members.find(({ node }) => node === id);
    return member?.state === "alive" ? [] : [member?.label ?? id];
  });
  const [alive, all] = [ids.length - missing.length, ids.length];
  return { alive, all, missing: missing.sort(), text: all ? `${alive} of ${all} voters` : "voters unknown" };
}

/** Returns the warning above every view, if there is no master. @param {any} status @param {boolean} hasLink */
export const staleMark = ({ master_is_fresh: hasMaster, label }, hasLink) =>
  !hasMaster && h("p", { id: "stale", class: "odd" }, h("strong", {}, "⚠ Stale data."),
    ` ${label} knows no working master, so this view may lack recent writes, and changes fail. `,
    hasLink && h("a", { href: "#/overview" }, "Next steps →"));

/** Returns the next steps, if too few voters are alive for an election. @param {import("./app.js").Context} context */
export function nextSteps({ status, members }) {
  const { alive, all, missing } = countVoters(status, members);
  if (status.master_is_fresh || !all || 2 * alive > all) return null;
  const step = (/** @type {string} */ title, /** @type {string} */ details) =>
    h("li", {}, h("strong", {}, title), small(prose(details)));
  const needed = Math.floor(all / 2) + 1;
  // Behind a proxy, the address of the node is not known.
  const node = hasMoved() || location.pathname === "/ui" ? ` --node ${location.protocol}//${where()}` : "";
  return h("section", { id: "outage", class: "alarm" }, h("h2", {}, "No quorum"),
    h("p", {}, `${status.label} reaches ${alive} of ${counted(all, "voter")}, and an election needs ${needed}. `,
      `Missing: ${missing.join(", ")}.`),
    h("ol", { class: "next" },
      step("Check whether the missing voters are running.",
        `If they are, ${status.label} may only be cut off from them. Open their web UI, and check the network.`),
      step(`Start at least ${needed - alive} of them with the same data directory.`,
        "The cluster then continues automatically, and no acknowledged write is lost."),
      step("Meanwhile, save the data that is left.",
        `Run \`tenure backup save outage.backup --stale${node}\`${own().token ? " with an admin token" : ""}.`),
      // A recovery beside working voters would create a second cluster. The node knows whether they have stopped.
      status.waits_for?.hint?.includes("node recover") && step("Recover only if the disks of a majority are permanently lost.",
        "Stop the remaining nodes, compare their data directories with `tenure node recover --dry-run`, and recover " +
        "only the newest one. A recovery creates a new cluster, which may lack recent writes.")));
}
