// Puts, deletes and restores a key, after a confirmation, and only if it still has the revision that
// was shown.

import { call, events, isTransient, refresh, server } from "./api.js";
import { parseText, showKey, showText } from "./bytes.js";
import { difference } from "./diff.js";
import { button, el, failure, fill, form, hexId, note, url, wholeKey } from "./dom.js";
import { toPair } from "./store.js";
import { jsonError, valueText } from "./value.js";

/** @typedef {import("./store.js").Pair} Pair */
/** @typedef {import("./dom.js").Child} Child */

/**
 * The text that was typed and neither saved nor cancelled, for example because the login has ended.
 * @type {{subject: string, revision?: string, name: string, text: string} | null}
 */
let draft = null;
events.addEventListener("logout", () => (draft = null));

/** A write that was refused because the key has changed. */
class Conflict extends Error {
  /** @param {string} revision The expected one. @param {Pair | null} found */
  constructor(revision, found) {
    const change = found ? `has changed since revision ${revision}` : "has been deleted";
    super(`Nothing was written: the key ${revision === "0" ? "already exists" : change}.`);
    this.found = found;
  }
}

function openDialog() {
  const dialog = el("dialog", { "aria-labelledby": "dialog-title" });
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** @param {Child[]} children */
const title = (...children) => el("h2", { id: "dialog-title" }, ...children);

/**
 * Writes, unless the key has changed; revision 0 stands for no key.
 * @param {string} key
 * @param {string} revision
 * @param {object} request
 */
async function write(key, revision, request) {
  const compare = [{ key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: revision }];
  const txn = { compare, success: [request], failure: [{ request_range: { key: btoa(key) } }] };
  const { succeeded, responses } = await call("kv/txn", txn).catch((error) => {
    throw isTransient(error)
      ? new Error(`${error.message} The change may or may not have been made; check the key again.`)
      : error;
  });
  if (succeeded) return;
  const { kvs } = responses[0].response_range;
  throw new Conflict(revision, kvs ? toPair(kvs[0]) : null);
}

/**
 * Asks for the confirmation. The harmless button has the focus.
 * @param {HTMLDialogElement} dialog
 * @param {{verb: string, label?: string, key: string, body: Child, back: HTMLButtonElement, act: () => Promise<void>, next: string}} question
 */
function confirm(dialog, { verb, label = verb, key, body, back, act, next }) {
  const outcome = el("div", { role: "alert" });
  const proceed = button(
    label,
    async () => {
      // A write that was sent cannot be called back, so the dialog stays until its outcome is known.
      proceed.disabled = back.disabled = true;
      dialog.setAttribute("closedby", "none");
      const error = await act().catch((error) => error);
      back.disabled = false;
      dialog.removeAttribute("closedby");
      // What is behind the dialog is then out of date.
      dialog.onclose = error instanceof Conflict ? refresh : null;
      if (!error) {
        if (dialog.open) history.replaceState(null, "", next);
        draft = null;
        refresh();
      } else if (dialog.open) {
        fill(outcome, failure(error));
        back.focus();
      } else if (server.overview) {
        // The view has changed meanwhile, which closes the dialog. After a logout, nobody may see the key.
        const report = openDialog();
        fill(
          report,
          title(`${verb} `, wholeKey(key)),
          failure(error),
          el(
            "div",
            "actions",
            button("Close", () => report.close()),
          ),
        );
      }
    },
    verb === "Delete" ? "danger" : "primary",
  );
  fill(dialog, title(`${verb} `, wholeKey(key), "?"), body, outcome, el("div", "actions", back, proceed));
  back.focus();
}

/**
 * Shows what a put would change, and asks for the confirmation.
 * @param {HTMLDialogElement} dialog
 * @param {Pair | null} pair
 * @param {{key: string, value: string, warning: Child, back: HTMLButtonElement, onConflict: (conflict: Conflict) => void}} change
 */
function confirmPut(dialog, pair, { key, value, warning, back, onConflict }) {
  const put = { key: btoa(key), value: btoa(value), ignore_lease: Boolean(pair?.lease) };
  const broken = jsonError(pair?.value ?? "", value);
  const act = () =>
    write(key, pair?.revision ?? "0", { request_put: put }).catch((error) => {
      if (error instanceof Conflict) onConflict(error);
      throw error;
    });
  confirm(dialog, {
    verb: "Save",
    label: broken ? "Save anyway" : "Save",
    key,
    body: el(
      "div",
      "live",
      warning,
      broken && el("p", "problem warn", el("strong", "", "The value is not valid JSON."), " ", broken),
      difference(pair?.value ?? "", value),
      pair?.lease && note("The key keeps its lease."),
    ),
    back,
    act,
    next: url("keys", { key }),
  });
}

/** Edits a value, or creates a key below a prefix. @param {Pair | null} pair @param {string} prefix */
function edit(pair, prefix) {
  const dialog = openDialog();
  const name = el("input", { class: "key", required: "", autocapitalize: "none", spellcheck: "false" });
  const text = el("textarea", { rows: "12", autocapitalize: "none", spellcheck: "false" });
  name.value = showKey(prefix);
  text.value = showText(pair?.value ?? "");
  const subject = JSON.stringify([server.overview?.user, pair?.key, prefix]);
  const restored = draft?.subject === subject ? draft : null;
  if (restored) [name.value, text.value] = [restored.name, restored.text];
  const { revision } = restored ?? pair ?? {};
  for (const field of [name, text]) {
    field.addEventListener(
      "input",
      () => (draft = { subject, revision, name: name.value, text: text.value }),
    );
  }
  /** The version that a save replaces; after a conflict, the other client's. */
  let newest = pair;
  /** @param {Pair | null} replaced */
  const warning = (replaced) =>
    revision !== replaced?.revision &&
    el(
      "p",
      "problem warn",
      revision
        ? `You wrote this text for revision ${revision}. Saving it undoes the changes since.`
        : "The key exists. Saving replaces its value.",
    );
  const cancel = () => {
    draft = null;
    dialog.close();
  };
  const outcome = el("div", { class: "live", role: "alert" }, warning(pair));
  /** @param {Conflict} conflict */
  const onConflict = (conflict) => {
    newest = conflict.found;
    fill(
      outcome,
      failure(conflict),
      newest && el("div", "", note(`Its value at revision ${newest.revision}:`), valueText(newest.value, "text")),
      note("Your draft is above. Review compares it with the key as it is now."),
    );
    show();
  };
  const review = () => {
    const [key, value] = [pair?.key ?? parseText(name.value), parseText(text.value)];
    const replaced = newest?.key === key ? newest : null;
    const back = button("Back", show);
    confirmPut(dialog, replaced, { key, value, warning: warning(replaced), back, onConflict });
  };
  const editor = form(
    "",
    review,
    pair ? title("Edit ", wholeKey(pair.key)) : title("New key"),
    !pair && el("label", "", "Key", name),
    el("label", "", "Value", text),
    note("\\xNN stands for the byte NN. Before such a text, write a backslash as \\x5c."),
    restored && note("This is your unsaved draft. Cancel discards it."),
    outcome,
    el("div", "actions", button("Cancel", cancel), el("button", "primary", "Review")),
  );
  const show = () => {
    fill(dialog, editor);
    (pair ? text : name).focus();
  };
  show();
}

/** @param {Pair} pair */
function remove({ key, revision, version }) {
  const dialog = openDialog();
  confirm(dialog, {
    verb: "Delete",
    key,
    body: note(`This deletes version ${version}, of revision ${revision}.`),
    back: button("Cancel", () => dialog.close()),
    act: () => write(key, revision, { request_delete_range: { key: btoa(key) } }),
    next: url("keys", { prefix: key.slice(0, key.lastIndexOf("/") + 1) }),
  });
}

/**
 * Writes the value and the lease of an old version again.
 * @param {Pair} pair
 * @param {Pair | null} newest
 */
function restore({ key, value, lease, version, revision }, newest) {
  const [dialog, old] = [openDialog(), newest?.value ?? ""];
  // Naming a lease takes the right to write all of its keys; keeping it does not.
  const leasing = lease && lease === newest?.lease ? { ignore_lease: true } : { lease: lease || "0" };
  const put = { key: btoa(key), value: btoa(value), ...leasing };
  /** @param {Error} error */
  const explain = (error) => {
    if (!error.message.includes("lease not found")) throw error;
    throw new Error("Nothing was written: the lease of this version has ended, and a key must not outlive it.");
  };
  confirm(dialog, {
    verb: "Restore",
    key,
    body: el(
      "div",
      "live",
      note(
        `Version ${version}, of revision ${revision}, `,
        newest ? `replaces the value of revision ${newest.revision}.` : "creates the key again.",
      ),
      newest || value ? difference(old, value) : note("The value is empty."),
      lease
        ? note(`The key gets the lease of this version, ${hexId(lease)}.`)
        : newest?.lease && note("The key loses its lease, because this version had none."),
    ),
    back: button("Cancel", () => dialog.close()),
    act: () => write(key, newest?.revision ?? "0", { request_put: put }).catch(explain),
    next: url("keys", { key }),
  });
}

/**
 * Returns the control for an old version, if the server shows it.
 * @param {Pair} pair
 * @param {Pair | null} newest
 */
export const restoreButton = (pair, newest) =>
  server.editing && button("Restore this version", () => restore(pair, newest));

/** Returns the controls for a key, if the server shows them. @param {Pair} pair */
export const editButtons = (pair) =>
  server.editing &&
  el(
    "div",
    "actions",
    button("Edit", () => edit(pair, "")),
    button("Delete", () => remove(pair)),
  );

/** Returns the control for a new key, if the server shows it. @param {string} prefix */
export const createButton = (prefix) => server.editing && button("New key", () => edit(null, prefix));
