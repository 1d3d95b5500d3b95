/** Reads all pages of a list. `read` gets `{}` for the first page, and `{ after }` for each later one. */
export async function allPages<P extends { readonly after?: string }>(
  read: (from: { readonly after?: string }) => Promise<P>,
): Promise<P[]> {
  const pages = [await read({})];
  for (let { after } = pages[0]!; after !== undefined; { after } = pages.at(-1)!) pages.push(await read({ after }));
  return pages;
}
