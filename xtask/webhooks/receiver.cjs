// The receiver of host/cli/tests/it/relay.rs. Arguments: a port and a secret. It prints one line of JSON for each request.
// The file NAME.mode decides the reply to /NAME/TOKEN: a status, or `hang`. Without that file, the status is 204.
const { existsSync, readFileSync } = require("node:fs");
const { createServer } = require("node:http");
const { buffer } = require("node:stream/consumers");
const { Webhook } = require("standardwebhooks");

const [port, secret] = process.argv.slice(2);
const webhook = new Webhook(secret);

function verify(text, headers) {
  try {
    return webhook.verify(text, headers);
  } catch {
    return null;
  }
}

createServer(async (request, reply) => {
  const text = (await buffer(request).catch(() => "")).toString();
  if (!text) return reply.destroy();
  const { headers } = request;
  const name = request.url.split("/")[1];
  const mode = existsSync(`${name}.mode`) ? readFileSync(`${name}.mode`, "utf8") : "204";
  const body = verify(text, headers);
  const altered = verify(text.replace('"index":', '"index":1'), headers);
  const timestamp = Number(headers["webhook-timestamp"]);
  console.log(JSON.stringify({ name, mode, id: headers["webhook-id"], timestamp, body, altered, ms: Date.now() }));
  if (mode !== "hang") reply.writeHead(Number(mode), { location: "/redirected/" }).end();
}).listen(Number(port), "127.0.0.1", () => console.log("listening"));
