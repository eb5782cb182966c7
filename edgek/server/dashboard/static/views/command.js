// Shows the terminal command that does the same as a view.
import { html } from "../lib.js";

/** Quotes a word for a POSIX shell, if it needs that. */
export const shellWord = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

export const Command = ({ label = "In a terminal:", children }) =>
  html`<p class="terminal"><span class="muted">${label}</span> <code>${children}</code></p>`;
