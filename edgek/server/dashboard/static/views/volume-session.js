// Reads a volume's files through the WebSocket routes behind `edgek volume ls` and `cat`.
// edgek/storage/files/records.py describes the records: lines of JSON, with raw bytes after "data".
import { request, socket } from "../api.js";

const [STDIN, STDOUT, STATUS] = [0, 1, 3]; // The first byte of a message names its channel.
const NEWLINE = 10;

/** A browser does not reveal why a WebSocket was refused, but the volume's status often does. */
async function whyClosed(query) {
  const [item] = (await request("GET", `/apis/edgek.dev/v1/volumes/status?${query}`)).items;
  if (!item.volume) return "This claim has no volume yet.";
  return item.problem || "The connection was refused or ended early. `edgek volume ls` tells why.";
}

/** Calls onRecord and onData until the answer ends or one of them returns true for "enough". */
async function session(verb, { namespace, claim, path }, signal, onRecord, onData) {
  const query = new URLSearchParams({ namespace, claim });
  const ws = socket(`/apis/edgek.dev/v1/volumes/${verb}?${query}`, ["v5.channel.k8s.io"]);
  const decoder = new TextDecoder();
  let line = "";
  let dataLeft = 0;

  function take(bytes) {
    while (bytes.length) {
      if (dataLeft) {
        const data = bytes.subarray(0, dataLeft);
        dataLeft -= data.length;
        bytes = bytes.subarray(data.length);
        if (onData(data)) return true;
        continue;
      }
      const end = bytes.indexOf(NEWLINE);
      line += decoder.decode(end < 0 ? bytes : bytes.subarray(0, end)); // Records are ASCII.
      if (end < 0) break;
      const record = JSON.parse(line);
      [line, bytes] = ["", bytes.subarray(end + 1)];
      if (record.op === "error") throw new Error(record.message);
      if (record.op === "data") dataLeft = record.size;
      else if (record.op === "done" || onRecord(record)) return true;
    }
    return false;
  }

  await new Promise((resolve, reject) => {
    const first = `${JSON.stringify({ op: "request", path })}\n`;
    ws.onopen = () => ws.send(new TextEncoder().encode(String.fromCharCode(STDIN) + first));
    ws.onmessage = (event) => {
      const message = new Uint8Array(event.data);
      const body = message.subarray(1);
      try {
        if (message[0] === STDOUT && take(body)) resolve();
        if (message[0] === STATUS) throw new Error(JSON.parse(decoder.decode(body)).message ?? "The transfer was interrupted.");
      } catch (error) {
        reject(error);
      }
    };
    ws.onclose = () => whyClosed(query).then((reason) => reject(new Error(reason)), reject);
    signal.onabort = () => reject(signal.reason);
    signal.throwIfAborted();
  }).finally(() => {
    ws.onmessage = ws.onclose = null;
    ws.close();
  });
}

/** Returns up to `limit` entries of a folder, and whether it has more. */
export async function listFolder(place, limit, signal) {
  const entries = [];
  await session("ls", place, signal, (entry) => entries.push(entry) > limit);
  return { entries: entries.slice(0, limit), more: entries.length > limit };
}

/** Returns a file's first `limit` bytes as a Blob that no browser renders, and whether it has more.
 * Returns null for a folder. */
export async function readFile(place, limit, signal) {
  const parts = [];
  let size = 0;
  let isFolder = false;
  const onRecord = (record) => (isFolder = record.op === "directory");
  await session("download", place, signal, onRecord, (data) => {
    parts.push(data);
    return (size += data.length) > limit;
  });
  if (isFolder) return null;
  return { blob: new Blob(parts).slice(0, limit, "application/octet-stream"), more: size > limit };
}
