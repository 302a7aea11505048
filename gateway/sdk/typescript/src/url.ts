// The addresses of a server. React Native's `URL` cannot be changed, and WeChat has none.

import { checkType } from "./arguments.js";

const SERVER_URL =
  /^(?:http|ws)(s?):\/\/((?:[^\s/?#]*@)?(?:\[[\da-f:.]+\]|[^\s/?#:@[\]]+)(?::\d{1,5})?)(\/[^?#]*)?(\?[^#]*)?(?:#.*)?$/i;

/** The WebSocket address of an HTTP listener. */
export function socketUrl(server: string): string {
  const { rest, query } = parse(server);
  return `ws${rest}/v1/ws${query}`;
}

/** The WebSocket addresses for the option `url`. */
export function socketUrls(servers: string | string[]): string[] {
  const urls = [servers].flat().map(socketUrl);
  if (urls.length === 0) throw new TypeError("`url` must name at least one server");
  return urls;
}

export function ipconfUrl(server: string, zone: string | undefined): string {
  const { rest, query } = parse(server);
  const zoneQuery = zone ? `${query ? "&" : "?"}zone=${encodeURIComponent(zone)}` : "";
  return `http${rest}/v1/ipconf${query}${zoneQuery}`;
}

/** `rest` runs from the "s" of a scheme with TLS to the end of the path prefix. */
function parse(server: string): { rest: string; query: string } {
  checkType(server, "string", "the server's URL");
  const [, tls = "", host, path = "", query = ""] = SERVER_URL.exec(server.trim()) ?? [];
  if (!host) throw new TypeError(`the server's URL must begin with http:// or https:// and a host, unlike "${server}"`);
  return { rest: `${tls.toLowerCase()}://${host}${path.replace(/(\/v1\/ws)?\/?$/, "")}`, query };
}
