// A Web Worker: iterates SHA-512 and reports the progress.
onmessage = async (e) => {
  const { start, steps } = e.data;
  let value = start;
  try {
    for (let i = 0; i < steps; i++) {
      value = await crypto.subtle.digest("SHA-512", value);
      if (i % 4096 === 4095) postMessage({ done: i + 1 });
    }
    postMessage({ done: steps, value: new Uint8Array(value) });
  } catch (err) {
    postMessage({ error: String(err) });
  }
};
