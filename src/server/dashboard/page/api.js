// Calls the server that has sent the page, with the token of the user's login.

/**
 * @typedef {object} Report
 * @property {string} version
 * @property {number} committed
 * @property {number} applied
 * @property {number} revision
 * @property {number} used_bytes
 * @property {number} quota_bytes
 * @property {number} disk_free_bytes
 * @property {number} disk_bytes
 * @property {number} disk_usage_bytes
 * @property {number} log_disk_free_bytes
 * @property {number} log_disk_bytes
 * @property {boolean} disk_full
 * @property {boolean} damaged
 * @property {boolean} audit_failing
 * @property {boolean} needs_snapshot
 * @property {number} leader_priority
 * @property {{received_bytes: number, total_bytes: number} | null} transfer
 * @property {{file: string, expires: number}[]} certificates
 */

/**
 * @typedef {object} Member
 * @property {string} id
 * @property {string} name
 * @property {boolean} learner
 * @property {boolean} connected
 * @property {string[]} peer_urls
 * @property {string[]} unlisted_peer_urls
 * @property {string[]} client_urls
 * @property {Report | null} report
 */

/**
 * @typedef {object} Overview The response of `/quoin/overview`; docs/reference/extensions.md describes it.
 * @property {string} member
 * @property {string} leader
 * @property {boolean} auth
 * @property {string} user
 * @property {number} now
 * @property {{member: string, alarm: string}[]} alarms
 * @property {string | null} waits_for
 * @property {string[][]} failed_links
 * @property {Member[]} members
 */

/** What the page last heard from the server. */
export const server = { overview: /** @type {Overview | null} */ (null), editing: false };

/**
 * Has the event "overview" when a new one has arrived, "refresh" when the view must be read again,
 * "outdated" when the user must log in again, and "logout" when the user has left.
 */
export const events = new EventTarget();

/** Reads the view again. */
export const refresh = () => events.dispatchEvent(new Event("refresh"));

/** What precedes the cause in the server's errors. */
const ERROR_PREFIXES = /^(rpc error: code = \w+ desc = |(etcdserver|quoin|mvcc|auth): )+/;

/** A call that has failed. */
export class CallError extends Error {
  /** @param {number} status The status of HTTP; 0 without a response. @param {string} message */
  constructor(status, message) {
    super(message.replace(ERROR_PREFIXES, "").replace(/^./, (first) => first.toUpperCase()));
    this.status = status;
  }
}

/** Whether a call has failed with one of these statuses. @param {unknown} error @param {number[]} statuses */
export const failedWith = (error, ...statuses) =>
  error instanceof CallError && statuses.includes(error.status);

/** Whether the same call may succeed later. @param {unknown} error */
export const isTransient = (error) => failedWith(error, 0, 429, 500, 502, 503, 504);

/** Turns "permission denied" into null, and throws all other errors. @param {unknown} error */
export function unlessDenied(error) {
  if (failedWith(error, 403)) return null;
  throw error;
}

/** The token lasts as long as the tab. No cookie holds it, so no other site can make the browser send it. */
export const token = {
  get: () => sessionStorage.getItem("token"),
  /** @param {string} value */
  set: (value) => sessionStorage.setItem("token", value),
  forget: () => sessionStorage.removeItem("token"),
};

/** @returns {never} */
function unreachable() {
  throw new CallError(0, "The server is not responding.");
}

/** @param {string} path @param {string | null} body @param {AbortSignal} signal */
async function request(path, body, signal) {
  const headers = new Headers();
  const proof = token.get();
  if (proof) headers.set("Authorization", proof);
  // Without a leader, a call then fails at once instead of holding one of the browser's few connections.
  // A login needs no leader.
  if (body && path !== "v3/auth/authenticate") headers.set("Grpc-Metadata-hasleader", "true");
  const method = body ? "POST" : "GET";
  const response = await fetch(`../${path}`, { method, headers, body, signal, cache: "no-store" }).catch(
    unreachable,
  );
  if (response.ok) return response;
  const refusal = await response.json().catch(() => ({}));
  const message = (refusal.error ?? refusal).message ?? `HTTP status ${response.status}`;
  // After a change of users, a JWT still gets the overview, but no keys.
  if (message.endsWith("revision of auth store is old") && proof === token.get())
    events.dispatchEvent(new Event("outdated"));
  throw new CallError(response.status, message);
}

/** Reads a page. @param {string} path */
export const get = async (path) =>
  (await request(path, null, AbortSignal.timeout(6000))).text().catch(unreachable);

/**
 * Makes a call of the JSON gateway. It throws if `signal` has ended meanwhile, also in place of a refusal,
 * so that a view that was left stops there.
 * @param {string} path
 * @param {object} message
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function call(path, message, signal) {
  signal?.throwIfAborted();
  return request(`v3/${path}`, JSON.stringify(message), AbortSignal.timeout(15000))
    .then((response) => response.json().catch(unreachable))
    .finally(() => signal?.throwIfAborted());
}

/**
 * Yields the responses of a stream.
 * @param {string} path
 * @param {object[]} messages
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<any>}
 */
export async function* stream(path, messages, signal) {
  const { body } = await request(`v3/${path}`, messages.map((it) => JSON.stringify(it)).join("\n"), signal);
  const reader = (body ?? unreachable()).pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { value } = await reader.read().catch(unreachable);
    const lines = (value ?? unreachable()).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? "";
    for (const line of lines.filter(Boolean)) {
      const { result, error } = JSON.parse(line);
      if (error) throw new CallError(503, error.message);
      yield result;
    }
  }
}
