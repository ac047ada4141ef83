// request calls this node's API. Its error has the property outcome: refused, failed or unknown.
export async function request(path, timeout, options = {}) {
  let response, text;
  try {
    const headers = { Accept: "application/json", "Content-Type": "application/json" };
    response = await fetch(path, { headers, cache: "no-store", signal: AbortSignal.timeout(timeout), ...options });
    text = await response.text();
  } catch (error) {
    const message = error.name === "TimeoutError" ? `no response within ${timeout / 1000} s` : "the connection failed";
    throw Object.assign(new Error(message), { outcome: "unknown" });
  }
  let body;
  try { body = JSON.parse(text); } catch { body = { error: `unexpected response with status ${response.status}` }; } // from a proxy
  if (response.ok && !body.error) return body;
  throw Object.assign(new Error(body.error), { outcome: body.outcome ?? "unknown" });
}
