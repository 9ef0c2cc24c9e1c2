// The fragment of the page's address: the console's token, and then the place in the Keys view, as in
// #TOKEN&prefix=user%2F&key=user%2F7. A browser does not send the fragment to any server.

export const tokenOfAddress = () => location.hash.slice(1).split('&')[0];

// Returns an object with the names and values after the token.
export const placeOfAddress = () => Object.fromEntries(new URLSearchParams(location.hash.replace(/^[^&]*/, '')));

// Omits empty values. Adds no entry to the browser's history.
export function setPlace(place) {
  const query = String(new URLSearchParams(Object.entries(place).filter(([, value]) => value)));
  const hash = `#${tokenOfAddress()}${query && '&'}${query}`;
  if (hash !== location.hash) history.replaceState(null, '', hash);
}
