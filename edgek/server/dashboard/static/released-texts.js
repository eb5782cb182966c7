// Reads the facts that released versions of edgek give only as text, as edgek/api/released_texts.py does.

/** Returns the copied size and the whole size from the status of a moving volume, or []. */
export const sizesOfMove = (text) => /\((.+) of (.+)\)$/.exec(text)?.slice(1).map((size) => size.replace(" bytes", "")) ?? [];
