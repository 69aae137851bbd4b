// Users, their roles, and what the roles allow.

import { call, server, unlessDenied } from "./api.js";
import { END, encode, prefixEnd } from "./bytes.js";
import { badge, card, el, fill, keyLink, keyText, link, note, paging, refreshButton, table, url } from "./dom.js";
import { permissionsOf, rolesOf } from "./store.js";

/** Each user and each role takes a call. */
const PAGE = 50;
const KINDS = { READ: "read", WRITE: "write", READWRITE: "read and write" };

/** @param {import("./store.js").Permission} permission */
function describe({ kind, from, end }) {
  /** @type {import("./dom.js").Child[]} */
  let keys = ["from ", keyText(from), ...(end === END ? [] : [" up to ", keyText(end)])];
  if (from <= "\0" && end === END) keys = ["all keys"];
  else if (end === `${from}\0`) keys = ["the key ", keyLink(from)];
  else if (end === prefixEnd(from))
    keys = ["the prefix ", link(url("keys", { prefix: from }), keyText(from))];
  return el("li", "", badge(KINDS[kind]), " ", ...keys);
}

/** @param {string} name */
const nameText = (name) => keyText(encode(name));

/** @type {import("./dom.js").View} */
export async function usersView(main, query, signal) {
  const own = server.overview?.user ?? "";
  const listed = await call("auth/user/list", {}, signal).catch(unlessDenied);
  /** @type {string[]} */
  const users = listed ? (listed.users ?? []) : [own];
  /** @type {string[]} */
  const roles = listed ? ((await call("auth/role/list", {}, signal)).roles ?? []) : await rolesOf(own);
  const page = paging("users", query, Math.max(users.length, roles.length), PAGE);
  /** @param {string[]} names */
  const part = (names) => names.slice(page.first, page.end);
  const userRows = await Promise.all(
    part(users).map(async (user) => [
      el("span", "", nameText(user), user === own && " (you)"),
      el("ul", "plain", ...(await rolesOf(user)).map((role) => el("li", "", nameText(role)))),
    ]),
  );
  const roleRows = await Promise.all(
    part(roles).map(async (role) => [
      nameText(role),
      el("ul", "plain", ...(await permissionsOf(role)).map(describe)),
    ]),
  );
  signal.throwIfAborted();
  /** @param {string} noun */
  const none = (noun) => note(page.first ? `No further ${noun}.` : `No ${noun}.`);
  fill(
    main,
    el("div", "bar", el("h1", "", "Users and roles"), refreshButton()),
    !server.overview?.auth && note("Authentication is off: anyone who can connect has full access."),
    !listed && note("Only the root role can see other users."),
    el(
      "div",
      "pair",
      card("Users", userRows.length ? table(["User", "Roles"], userRows) : none("users")),
      card("Roles", roleRows.length ? table(["Role", "Permissions"], roleRows) : none("roles")),
    ),
    page.links,
  );
}
