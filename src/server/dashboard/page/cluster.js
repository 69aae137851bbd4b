// The members of the cluster, and what is wrong with them.

import { events, server } from "./api.js";
import { showName } from "./bytes.js";
import {
  badge,
  card,
  count,
  duration,
  el,
  facts,
  fill,
  hexId,
  link,
  note,
  patch,
  plural,
  size,
  table,
} from "./dom.js";

/** @typedef {import("./api.js").Overview} Overview */
/** @typedef {import("./api.js").Member} Member */
/** @typedef {import("./dom.js").Child} Child */

const EXPIRY_WARNING_SECONDS = 14 * 86400;
/** The share of the quota from which the page warns; as in docs/examples/monitoring/rules.yml. */
const QUOTA_WARNING = 0.8;
const DISK_WARNING = 0.9;
/** A member is behind if it lacks what was committed this many overviews ago. */
const LAG_ROUNDS = 3;

/** The newest committed index of each of the last overviews. @type {number[]} */
const commits = [];

/** @param {Member} member */
const nameOf = (member) => showName(member.name) || hexId(member.id);

/** A member without a store sends reports, but accepts no connections. @param {Member} member */
const isUp = (member) => member.connected || member.report !== null;

/** @param {Overview} overview */
const committed = (overview) => Math.max(...overview.members.map((it) => it.report?.committed ?? 0));

/** @param {string} command */
const run = (command) => el("code", "", command);

/** Points to a section of docs/operating/troubleshooting.md. @param {string} section */
const explain = (section) => el("span", "", " More: ", run(`quoin explain '${section}'`));

/** @param {"warn" | "bad"} tone @param {string} what @param {Child[]} remedy */
const problem = (tone, what, ...remedy) => el("p", `problem ${tone}`, el("strong", "", what), " ", ...remedy);

/** A member that waits to bootstrap or join has no store, either. @param {Overview} overview @param {Member} member */
function fetchesSnapshot(overview, { id, report }) {
  const waitsForCluster = id === overview.member && overview.waits_for !== null && !report?.transfer;
  return Boolean(report?.needs_snapshot) && !waitsForCluster;
}

/** @param {Overview} overview @param {Member} member */
function* problemsOfMember(overview, member) {
  const [name, report] = [nameOf(member), member.report];
  if (!member.name && !isUp(member)) {
    yield problem(
      "warn",
      `Member ${name} has not started.`,
      "Start it, or run ",
      run(`quoinctl member remove ${name}`),
    );
  } else if (!isUp(member)) {
    yield problem(
      "bad",
      `Member ${name} does not answer.`,
      `Start it, or check the network to ${showName(member.peer_urls.join(", "))}.`,
    );
  } else if (!report) {
    yield problem(
      "warn",
      `Member ${name} sends no report.`,
      "It hangs, or does not listen at its peer URL; check its process and its log.",
    );
  }
  if (!report) return;
  if (report.damaged)
    yield problem(
      "bad",
      `The data of ${name} is damaged.`,
      "Check its disk.",
      explain("The data is damaged"),
    );
  if (report.disk_full)
    yield problem("bad", `The disk of ${name} is full.`, "Free up disk space.", explain("The disk is full"));
  else if (report.disk_free_bytes < (1 - DISK_WARNING) * report.disk_bytes) {
    yield problem("warn", `The disk of ${name} is nearly full.`, "Free up disk space, or compact the history.");
  }
  if (report.log_disk_free_bytes < (1 - DISK_WARNING) * report.log_disk_bytes) {
    yield problem("warn", `The log disk of ${name} is nearly full.`, "Free up disk space.");
  }
  if (report.audit_failing) {
    yield problem(
      "bad",
      `The audit log of ${name} cannot be written.`,
      "Check its disk.",
      explain("The audit log has a gap"),
    );
  }
  if (fetchesSnapshot(overview, member)) {
    yield problem(
      "warn",
      `Member ${name} is fetching a snapshot.`,
      "Let it run until it has the store.",
      explain("A member needs a snapshot"),
    );
  } else if (commits.length > LAG_ROUNDS && report.applied < commits[0]) {
    yield problem(
      "warn",
      `Member ${name} is behind.`,
      "Check its disk, CPU and network.",
      explain("Slow responses"),
    );
  }
  for (const { file, expires } of report.certificates) {
    const left = expires - overview.now;
    const when = left > 0 ? `expires in ${duration(left)}` : "has expired";
    if (left < EXPIRY_WARNING_SECONDS) {
      yield problem(
        left > 0 ? "warn" : "bad",
        `A certificate of ${name} ${when}.`,
        "Replace ",
        run(showName(file)),
        "; the member needs no restart.",
      );
    }
  }
}

/** Faults that leave the cluster working until another member fails. @param {Overview} overview */
function* problemsOfLinks(overview) {
  for (const pair of overview.failed_links) {
    const names = pair.flatMap((id) => overview.members.filter((it) => it.id === id)).map(nameOf);
    yield problem(
      "bad",
      `The voters ${names.join(" and ")} cannot reach each other.`,
      "The loss of another member may stop the cluster. Run ",
      run("quoinctl member update NAME --peer-urls URL"),
      " for each that has moved, or check the network between them.",
      explain("A link between members fails"),
    );
  }
  for (const member of overview.members) {
    const advertised = showName(member.unlisted_peer_urls.join(","));
    if (!advertised) continue;
    yield problem(
      "warn",
      `Member ${nameOf(member)} advertises another peer URL than the member list has.`,
      "If it has moved, run ",
      run(`quoinctl member update ${nameOf(member)} --peer-urls ${advertised}`),
      "; otherwise correct its settings.",
      explain("A link between members fails"),
    );
  }
}

/** Returns what is wrong, the worst first. Call it once for each overview. @param {Overview} overview */
export function problemsOf(overview) {
  if (commits.push(committed(overview)) > LAG_ROUNDS + 1) commits.shift();
  const found = [];
  // A member that waits for its store does not know the leader.
  const isFetching = overview.members.some((it) => it.id === overview.member && fetchesSnapshot(overview, it));
  if (overview.leader === "0" && !isFetching) {
    const remedy = overview.waits_for
      ? [`This member waits: ${showName(overview.waits_for)}.`]
      : ["Reads and writes need a quorum; start the members that are down.", explain("The majority is lost")];
    found.push(problem("bad", "There is no leader.", ...remedy));
  }
  const alarms = new Set(overview.alarms.map((it) => it.alarm));
  if (alarms.has("CORRUPT")) {
    found.push(
      problem(
        "bad",
        "Alarm CORRUPT: the data of the members differs.",
        "Replace the member that the alarm names.",
        explain("The data of a member differs"),
      ),
    );
  }
  const compact = [
    "Delete keys, and run ",
    run("quoinctl compaction REVISION"),
    " and ",
    run("quoinctl defrag --cluster"),
  ];
  const more = [".", explain("The store has reached its quota")];
  const isNearQuota = overview.members.some(
    ({ report: it }) => it && it.quota_bytes > 0 && it.used_bytes > QUOTA_WARNING * it.quota_bytes,
  );
  if (alarms.has("NOSPACE")) {
    const remedy = [...compact, ", then ", run("quoinctl alarm disarm"), ...more];
    found.push(problem("bad", "Alarm NOSPACE: the store accepts no more data.", ...remedy));
  } else if (isNearQuota) {
    found.push(problem("warn", "The store is near its quota.", ...compact, ...more));
  }
  found.push(...problemsOfLinks(overview));
  for (const member of overview.members) found.push(...problemsOfMember(overview, member));
  return found.sort((a, b) => Number(b.matches(".bad")) - Number(a.matches(".bad")));
}

/** Says that the server does not answer, and offers the other members. @param {Overview | null} last */
export function lostServer(last) {
  const others = (last?.members ?? []).flatMap((member) => {
    const address = member.client_urls.find((it) => /^https?:\/\//.test(it));
    return address && member.id !== last?.member
      ? [" ", link(`${address}/ui/${location.hash}`, nameOf(member))]
      : [];
  });
  const advice = `What you see is out of date. The page keeps trying${others.length ? "; or ask another member:" : "."}`;
  return problem("bad", "The connection to the server is lost.", advice, ...others);
}

/** @param {number} part @param {number} whole @param {string} text */
const gauge = (part, whole, text) =>
  el(
    "div",
    "gauge",
    text,
    whole > 0 && el("progress", { value: String(part), max: String(whole), "aria-label": text }),
  );

/** @param {number} free @param {number} whole @param {string} label */
const volumeGauge = (free, whole, label) =>
  whole > 0 && gauge(whole - free, whole, `${label}${size(free)} free`);

/** Leaves out the figures that the member does not report. @param {NonNullable<Member["report"]>} report */
const diskCell = (report) =>
  el(
    "div",
    "",
    volumeGauge(report.disk_free_bytes, report.disk_bytes, ""),
    volumeGauge(report.log_disk_free_bytes, report.log_disk_bytes, "log: "),
    report.disk_usage_bytes > 0 && el("small", "", `files: ${size(report.disk_usage_bytes)}`),
  );

/** @param {Overview} overview @param {Member} member @returns {Child[]} */
function memberRow(overview, member) {
  const role =
    member.id === overview.leader ? badge("leader", "good") : badge(member.learner ? "learner" : "follower");
  const alarms = overview.alarms.filter((it) => it.member === member.id).map((it) => badge(it.alarm, "bad"));
  const hasPriorities = overview.members.some((it) => it.report?.leader_priority);
  const identity = [
    el("div", "", el("strong", "", nameOf(member)), el("small", "key", hexId(member.id))),
    el(
      "div",
      "badges",
      isUp(member) ? role : badge(member.name ? "unreachable" : "not started", "bad"),
      hasPriorities && member.report !== null && badge(`priority ${member.report.leader_priority}`),
      ...alarms,
    ),
    el("div", "", ...member.client_urls.map((address) => el("div", "key", showName(address)))),
  ];
  const report = member.report;
  if (!report) return [...identity, "–", "–", "–", "–"];
  const { transfer, used_bytes: used, quota_bytes: quota } = report;
  const lag = committed(overview) - report.applied;
  return [
    ...identity,
    showName(report.version),
    transfer
      ? gauge(transfer.received_bytes, transfer.total_bytes, `snapshot: ${size(transfer.received_bytes)}`)
      : lag > 0
        ? `${count(lag)} ${lag === 1 ? "entry" : "entries"}`
        : "none",
    gauge(used, quota, quota > 0 ? `${size(used)} of ${size(quota)}` : size(used)),
    diskCell(report),
  ];
}

/** @param {Overview} overview */
function render(overview) {
  const members = overview.members.toSorted((a, b) => nameOf(a).localeCompare(nameOf(b)));
  const leader = members.find((it) => it.id === overview.leader);
  const certificates = members.flatMap((member) =>
    (member.report?.certificates ?? []).map(({ file, expires }) => [
      nameOf(member),
      el("span", "key", showName(file)),
      new Date(expires * 1000).toISOString().slice(0, 10),
      expires > overview.now ? duration(expires - overview.now) : badge("expired", "bad"),
    ]),
  );
  return [
    el("h1", "", "Cluster"),
    card(
      "",
      facts([
        ["Leader", leader ? nameOf(leader) : "none"],
        ["Members up", `${members.filter(isUp).length} of ${members.length}`],
        ["Revision", count(Math.max(...members.map((it) => it.report?.revision ?? 0)))],
        ["Alarms", overview.alarms.length ? plural(overview.alarms.length, "alarm") : "none"],
        ["Authentication", overview.auth ? "on" : "off"],
      ]),
    ),
    card(
      "Members",
      table(
        ["Member", "Role", "Address", "Version", "Lag", "Store and quota", "Disk"],
        members.map((member) => memberRow(overview, member)),
      ),
    ),
    card(
      "Certificates",
      certificates.length
        ? table(["Member", "File", "Expires", "#Time left"], certificates)
        : note("No member reports a certificate."),
    ),
  ];
}

/** @type {import("./dom.js").View} */
export async function clusterView(main, _, signal) {
  const update = () => server.overview && patch(main, el("div", "", ...render(server.overview)));
  fill(main);
  update();
  events.addEventListener("overview", update, { signal });
}
