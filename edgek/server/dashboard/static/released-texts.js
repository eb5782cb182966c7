// Reads the facts that released versions of edgek give only as text, as edgek/api/released_texts.py does.

/** Returns whether a node refused a request only because it was not a WebSocket. */
export const wantsUpgrade = (error) => error.facts ? error.facts.cause === "UpgradeRequired" : error.message.includes("Upgrade request");

/** Returns the copied size and the whole size from the status of a moving volume, or []. */
export const sizesOfMove = (text) => /\((.+) of (.+)\)$/.exec(text)?.slice(1).map((size) => size.replace(" bytes", "")) ?? [];
