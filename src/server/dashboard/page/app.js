// The frame of the page: it asks the server how it is, logs the user in, and shows the view of the URL.

import { call, events, failedWith, get, isTransient, refresh, server, token } from "./api.js";
import { fromUrl, showName } from "./bytes.js";
import { clusterView, lostServer, problemsOf } from "./cluster.js";
import { INTERVAL, badge, button, card, el, failure, fill, form, note, patch, pause } from "./dom.js";
import { keysView } from "./keys.js";
import { leasesView } from "./leases.js";
import { loadView } from "./load.js";
import { locksView } from "./locks.js";
import { currentAccess } from "./store.js";
import { usersView } from "./users.js";

/** @type {Map<string, import("./dom.js").View>} */
const VIEWS = new Map([
  ["cluster", clusterView],
  ["load", loadView],
  ["keys", keysView],
  ["leases", leasesView],
  ["locks", locksView],
  ["users", usersView],
]);

/** @param {string} selector */
const find = (selector) => /** @type {HTMLElement} */ (document.querySelector(selector));
const [main, problems, session] = [find("main"), find("#problems"), find("#session")];

/** Ends the view that is shown. */
let ending = new AbortController();
/** "pending": the view has yet to be shown, or has failed for a reason that may pass. */
let state = /** @type {"pending" | "shown" | "login"} */ ("pending");
/** The summary of the rights with which the view was read; empty until they are known. */
let shownAccess = "";

function endView() {
  ending.abort();
  ending = new AbortController();
  document.querySelector("dialog")?.close();
  return ending.signal;
}

async function showView() {
  const signal = endView();
  const [path, search = ""] = location.hash.slice(2).split("?");
  const name = VIEWS.has(path) ? path : "cluster";
  const pairs = search.split("&").map((pair) => pair.split(/=(.*)/, 2).map(fromUrl));
  for (const anchor of document.querySelectorAll("header nav a")) {
    anchor.ariaCurrent = anchor.getAttribute("href") === `#/${name}` ? "page" : null;
  }
  document.title = `${find("header [aria-current]").textContent} · quoin`;
  if (main.dataset.view !== name) fill(main, note("Loading…"));
  main.dataset.view = name;
  state = "shown";
  try {
    await VIEWS.get(name)?.(main, Object.fromEntries(pairs), signal);
  } catch (error) {
    if (signal.aborted) return;
    fill(main, card("", failure(error)));
    if (isTransient(error)) state = "pending";
  }
  // The link that has led here may be gone.
  if (document.activeElement === document.body && !signal.aborted) main.focus({ preventScroll: true });
}

/** @param {string} reason */
function showLogin(reason) {
  endView();
  token.forget();
  [state, server.overview, shownAccess] = ["login", null, ""];
  const name = el("input", { name: "name", autocomplete: "username", autocapitalize: "none", required: "" });
  const password = el("input", { name: "password", type: "password", autocomplete: "current-password" });
  const outcome = el("div", { role: "alert" });
  const logIn = async () => {
    try {
      token.set((await call("auth/authenticate", { name: name.value, password: password.value })).token);
      state = "pending";
      await poll();
    } catch (error) {
      fill(outcome, failure(error));
    }
  };
  const fields = [el("label", "", "User", name), el("label", "", "Password", password)];
  fill(
    main,
    form(
      "card login",
      logIn,
      el("h1", "", "Log in"),
      note(reason),
      ...fields,
      outcome,
      el("button", "primary", "Log in"),
    ),
  );
  delete main.dataset.view;
  fill(session);
  fill(problems);
  document.body.classList.remove("lost");
  name.focus();
}

const logOut = button("Log out", () => {
  events.dispatchEvent(new Event("logout"));
  // The parameters of the URL may name a key.
  history.replaceState(null, "", location.hash.split("?")[0]);
  showLogin("You have logged out.");
});

/** Reads the view again if the user's rights have changed, because it may show what the user has lost. */
async function checkAccess() {
  const asked = token.get();
  // Without a leader this fails, but then no rights change, either.
  const access = await currentAccess().catch(() => null);
  if (!access || asked !== token.get()) return;
  if (shownAccess && shownAccess !== access.summary) refresh();
  shownAccess = access.summary;
}

/** @param {import("./api.js").Overview} overview */
function showSession(overview) {
  const name = showName(overview.members.find((it) => it.id === overview.member)?.name ?? "");
  const fresh = el("div", "", el("span", "", `via ${name}`), overview.user && badge(showName(overview.user)));
  if (!session.firstChild) fill(session, el("div"), token.get() && logOut);
  patch(session.children[0], fresh);
}

async function poll() {
  const asked = token.get();
  /** @type {HTMLElement[]} */
  let found = [];
  try {
    /** @type {import("./api.js").Overview} */
    const overview = JSON.parse(await get("quoin/overview"));
    // A restart of the server may have changed the settings.
    if (!server.overview || document.body.classList.contains("lost")) {
      server.editing = JSON.parse(await get("ui/settings.json")).editing;
    }
    if (asked !== token.get()) return;
    server.overview = overview;
    found = problemsOf(overview);
    showSession(overview);
    events.dispatchEvent(new Event("overview"));
    if (state !== "shown") void showView();
    void checkAccess();
    document.body.classList.remove("lost");
  } catch (error) {
    if (asked !== token.get()) return;
    const needsLogin = failedWith(error, 400, 401, 403);
    document.body.classList.toggle("lost", !needsLogin);
    if (!needsLogin) found = [lostServer(server.overview)];
    else if (state !== "login") showLogin(asked ? "Your login is no longer valid." : "This cluster requires a login.");
  }
  patch(problems, el("div", "", ...found));
}

const showAgain = () => state !== "login" && server.overview && void showView();
addEventListener("hashchange", showAgain);
// A link to the open view changes no URL.
addEventListener("click", ({ target }) => {
  if (target instanceof Element && target.closest("a")?.href === location.href) showAgain();
});
events.addEventListener(
  "outdated",
  () => token.get() && showLogin("Users or roles have changed, so you must log in again."),
);
events.addEventListener("refresh", showAgain);
for (;;) {
  // Each request without a user would be logged as a refusal.
  if (/** @type {string} */ (state) !== "login") await poll();
  await pause(INTERVAL);
}
