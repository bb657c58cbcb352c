// Calls the HTTP API, and turns its refusals into plain sentences. The API's own texts are RabbitMQ's, such as a bare
// "Not Found" for any missing object.

/** Longer than the node's own limit of 10 s for a request, so that its reason is shown if it has one. */
const TIMEOUT_MS = 15_000;

/** The name and password that replace the user's in the browser. See `sign_out.rs`. */
const PLACEHOLDER = "warren-signed-out";

/** The kinds of object whose path names a virtual host first. */
const NOUNS_IN_VHOST = new Map([
  ["queues", "queue"], ["exchanges", "exchange"], ["bindings", "binding"],
  ["policies", "policy"], ["operator-policies", "operator policy"],
]);
const NOUNS = new Map([["users", "user"], ["vhosts", "virtual host"], ["connections", "connection"], ["nodes", "node"]]);

const MISSING_TAGS = new Map([
  ["Not management user", "management, policymaker, monitoring or administrator"],
  ["Not policymaker user", "policymaker or administrator"],
  ["Not monitor user", "monitoring or administrator"],
  ["Not administrator user", "administrator"],
]);

/** Tells the console's other tabs about a sign-out. A hidden tab does not poll, and would keep showing its page. */
const signOuts = new BroadcastChannel("sign-outs");
const leave = () => location.replace(`${location.origin}/signed-out`);
signOuts.addEventListener("message", leave);

class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} status The HTTP status, or 0 without an answer.
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/**
 * Encodes a name as a segment of a path. A browser would resolve "." and "..", and so address another object.
 * @param {string} name
 */
export const part = (name) => {
  if (name === "." || name === "..") throw new Error(`A browser cannot use the name '${name}'. Use an AMQP client.`);
  return encodeURIComponent(name);
};

/**
 * Returns the JSON of the answer, or null if it has none.
 * @param {string} method
 * @param {string} path Below `/api/`.
 * @param {object} [body]
 * @returns {Promise<any>}
 */
export const api = async (method, path, body) => (await accepted(method, path, body)).json;

/** @param {string} path */
export const get = (path) => api("GET", path);

/**
 * Declares an object. Fails if it was there before, which the API counts as success.
 * @param {string} what
 * @param {string} path
 * @param {object} [body]
 */
export const create = async (what, path, body) => {
  const { status } = await accepted("PUT", path, body);
  if (status !== 201) throw new Error(`The ${what} exists already. Nothing was changed.`);
};

/** @param {string} path */
const exists = async (path) => (await send("GET", path)).status !== 404;

/** Makes the browser forget the login, and leaves the console. */
export const signOut = async () => {
  // Unlike `fetch`, this takes a login and stores it in the browser.
  const request = new XMLHttpRequest();
  request.open("GET", `${location.origin}/sign-out`, true, PLACEHOLDER, PLACEHOLDER);
  request.timeout = TIMEOUT_MS;
  await new Promise((resolve) => {
    request.addEventListener("loadend", resolve);
    request.send();
  });

  // If that has worked, `send` leaves the console.
  const { json } = await send("GET", "whoami").catch(() => ({ json: null }));
  if (json?.reason !== "Signed out") {
    throw new Error("You are still signed in: the node does not answer, or this browser keeps the password. "
      + "Close all windows of the browser to sign out.");
  }
};

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 */
const accepted = async (method, path, body) => {
  const answer = await send(method, path, body);
  if (answer.status < 300) return answer;
  const reason = answer.json?.reason ?? `The server answered with the HTTP status ${answer.status}.`;
  throw new ApiError(await explain(reason, path), answer.status);
};

/**
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @returns {Promise<{status: number, json: any}>}
 */
const send = async (method, path, body) => {
  let answer;
  try {
    // With its origin, because `fetch` refuses a page address that has a name and a password.
    const response = await fetch(`${location.origin}/api/${path}`, {
      method, body: body && JSON.stringify(body), headers: { "X-Warren-Console": "1" },
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    const isJson = response.headers.get("Content-Type") === "application/json";
    answer = { status: response.status, json: isJson ? await response.json() : null };
  } catch {
    const doubt = method === "GET" ? "" : " The change may still have happened: check before you try again.";
    throw new ApiError(`The node at ${location.host} does not answer.${doubt}`, 0);
  }

  if (answer.json?.reason === "Signed out") {
    signOuts.postMessage(null);
    leave();
  }
  return answer;
};

/**
 * @param {string} reason The API's text.
 * @param {string} path
 */
const explain = async (reason, path) => {
  const segments = path.split("?")[0].split("/").map(decodeURIComponent);
  if (reason === "Not Found") return missing(segments);
  if (reason === "Login failed") return "Your login is no longer valid. Reload the page to sign in.";
  if (MISSING_TAGS.has(reason)) return `This needs a user with the tag ${MISSING_TAGS.get(reason)}.`;
  if (reason === "User not authorised to access virtual host") {
    return `There is no virtual host '${segments[1]}', or you have no permissions in it.`;
  }
  if (reason.startsWith("inequivalent arg")) return `It exists already, with other settings: ${reason}.`;
  return `${reason.charAt(0).toUpperCase()}${reason.slice(1)}${/[.?]$/.test(reason) ? "" : "."}`;
};

/**
 * Finds out which of the objects in a path does not exist.
 * @param {string[]} segments
 */
const missing = async ([kind, ...names]) => {
  if (!NOUNS_IN_VHOST.has(kind)) return `There is no ${NOUNS.get(kind) ?? kind} '${names[0]}'.`;

  const [vhost, name] = names;
  if (!await exists(`exchanges/${part(vhost)}/amq.default`)) return `There is no virtual host '${vhost}'.`;
  const absent = (/** @type {string | undefined} */ noun, /** @type {string} */ object) =>
    `There is no ${noun} '${object}' in the virtual host '${vhost}'.`;
  if (kind !== "bindings") return absent(NOUNS_IN_VHOST.get(kind), name);

  const [, , source, destinationKind, destination] = names;
  const noun = destinationKind === "q" ? "queue" : "exchange";
  if (!await exists(`exchanges/${part(vhost)}/${part(source)}`)) return absent("exchange", source);
  if (!await exists(`${noun}s/${part(vhost)}/${part(destination)}`)) return absent(noun, destination);
  return `There is no such binding from '${source}' to '${destination}'.`;
};
