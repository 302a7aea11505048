/** The server's URL as this page reaches it, with a proxy's path prefix and without a trailing slash. */
export const baseUrl = new URL(".", location.href).href.slice(0, -1);

/** The name of the local database. Servers under different prefixes of one origin must not share it. */
export const storeName = `skein${baseUrl.slice(location.origin.length)}`;
