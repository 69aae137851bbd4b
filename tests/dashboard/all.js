// The tests of the dashboard, except that under load. Those that share a cluster use different keys.

import { after, before, describe } from "node:test";
import { ONLY_CHROMIUM, startBrowser, stopBrowser } from "./browser.js";
import { certificateTests, installCertificates } from "./certificates.js";
import { startCluster, stopCluster } from "./cluster.js";
import { editingTests } from "./editing.js";
import { bootstrapTests, expiringCertificateFlags, failureTests, linkTests } from "./failures.js";
import { keyTests } from "./keys.js";
import { leaseTests } from "./leases.js";
import { notationTests } from "./notation.js";
import { MARKUP, OVERRIDE, safetyTests } from "./safety.js";
import { jwtFlags, userTests } from "./users.js";
import { versionTests } from "./versions.js";
import { viewTests } from "./views.js";

/** Declares groups of tests with a cluster of their own. Each group gets the array of its members. */
function withCluster(title, flagsByName, ...groups) {
  describe(title, { concurrency: 1 }, () => {
    const members = [];
    before(async () => members.push(...(await startCluster(flagsByName))));
    after(() => stopCluster(members));
    for (const group of groups) group(members);
  });
}

// In Firefox, only one window at a time has the focus.
describe("the dashboard", { concurrency: !process.env.QUOIN_FIREFOX }, () => {
  before(() => startBrowser(installCertificates()));
  after(stopBrowser);
  const mixed = { plain: [], editor: ["--enable-ui-editing"], [MARKUP + OVERRIDE]: [] };
  // The priorities are equal, so that no handover disturbs the tests.
  const ranked = Object.entries(mixed).map(([name, flags]) => [name, [...flags, "--leader-priority=-3"]]);
  withCluster("with its views", Object.fromEntries(ranked), viewTests, safetyTests);
  withCluster("with keys", mixed, keyTests, editingTests);
  withCluster("with versions and leases", mixed, versionTests, notationTests, leaseTests);
  withCluster("with authentication", { a: ["--enable-ui-editing"], b: jwtFlags(), c: [] }, userTests);
  // By default a frozen member counts as connected for only two seconds after its last report has expired.
  const patient = ["--raft-read-timeout=2m"];
  withCluster("with faults", { a: [...patient, ...expiringCertificateFlags()], b: patient, c: patient }, failureTests);
  // Only the member that stays can lead both others.
  withCluster("with members that move", { a: ["--leader-priority=1"], b: [], c: [] }, linkTests);
  describe("without a cluster", bootstrapTests);
  describe("with mutual TLS", { concurrency: 1, ...ONLY_CHROMIUM }, certificateTests);
});
