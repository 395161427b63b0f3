//go:build linux

package e2e

import (
	"bytes"
	"cmp"
	"fmt"
	"image"
	"image/color"
	"image/png"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"workmanager/jobs/jobstest"
	"workmanager/node/tests/e2e/harness"
	"workmanager/web/api"
)

// TestScreenshots_runs takes the pictures of the README from the running program. It
// runs only if it is told where to put them:
//
//	WORKMANAGER_E2E_SHOTS=web/screenshots go test -timeout 2h -run Screenshots ./node/tests/e2e
func TestScreenshots_runs(t *testing.T) {
	dir := shotsDir(t)
	harness.Need(t, false, "python3", "gzip", "xz")
	p := newPair(t, "--workers", "0")
	b := browse(t, p.a.URL("/"))
	worker := func(name string, kinds ...string) *harness.Process {
		argv := []string{harness.Binary, "worker", "--node", p.a.URL(""), "--name", name, "--cores", "1"}
		for _, kind := range kinds {
			argv = append(argv, "--kind", kind)
		}
		return harness.Launch(t, name, argv...)
	}
	submit := func(kind, name string, n int, input func(int) string) {
		for i := range n {
			p.a.Submit(kind+"&name="+url.QueryEscape(fmt.Sprintf(name, i+1)), input(i))
		}
	}
	log := func(i int) string { return strings.Repeat(fmt.Sprintln("GET /page", i), 500*(i+1)) }

	// One worker has a full disk, and some downloads are error pages.
	full := worker("attic", `xz=sh -c "xz >/dev/full"`)
	submit("xz&run=logs-november&retries=0", "error-%02d.log", 4, log)
	b.says("#runs", "4 failed")
	full.Signal(syscall.SIGTERM)
	full.Wait(harness.DownTimeout)
	for _, name := range []string{"studio", "laptop"} {
		worker(name, "xz=xz", "gunzip=gzip -d", "render=python3 "+inputFile(t, "render.py", renderProgram))
	}
	submit("xz&run=logs-november", "access-%02d.log", 30, log)
	submit("xz&run=invoices-2025", "invoice-%03d.csv", 12, func(i int) string { return log(i + 30) })
	submit("gunzip&run=downloads&retries=1", "census-200%d.csv.gz", 6, func(i int) string { return fmt.Sprint("<html>Not found: ", i) })
	b.until(time.Minute, "#runs", "6 failed")
	submit("render&run=julia-film", "frame-%03d.txt", 480, func(i int) string { return fmt.Sprint(i) })
	harness.Pause(time.Duration(harness.EnvInt(t, "WORKMANAGER_E2E_SHOTS_AFTER", 40)) * time.Second)

	b.shootPage(dir, "#/", ".plot", "runs-light")
	worker("attic")
	p.a.Enqueue("a long chain", 500_000_000)
	p.b.Kill()
	b.shootPage(dir, "#/machines", "[data-state=split]", "split-dark")
}

// TestScreenshots_service takes those of an application's jobs. It needs an hour to fill the charts,
// unless WORKMANAGER_E2E_SHOTS_AFTER gives other seconds.
func TestScreenshots_service(t *testing.T) {
	dir := shotsDir(t)
	harness.Need(t, false, "python3")
	p := newPair(t, "--workers", "0")
	shop := harness.Launch(t, "shop", "env", "PYTHONPATH="+jobstest.Path("web/clients"), "python3", "-B", "testdata/shop.py", p.a.URL(""))
	harness.Pause(time.Duration(harness.EnvInt(t, "WORKMANAGER_E2E_SHOTS_AFTER", 3600)) * time.Second)
	b := browse(t, p.a.URL("/"))
	b.shootPage(dir, "#/", ".plot", "busy-light", "busy-dark", "busy-phone")
	shop.Signal(syscall.SIGSTOP) // the cards of a kind are read at different moments
	defer shop.Signal(syscall.SIGCONT)
	b.shootPage(dir, "#/kind/mail", "#duration-chart", "kind-light")
}

// shootPage takes pictures of a page once it has the element ready. The end of a name gives the theme or the width.
func (b *tab) shootPage(dir, page, ready string, names ...string) {
	b.t.Helper()
	b.open(page)
	b.holds(time.Minute, `document.querySelector(`+quoted(ready)+`)`)
	for _, name := range names {
		b.dark(strings.HasSuffix(name, "dark"))
		b.phone(strings.HasSuffix(name, "phone"))
		b.shoot(dir, name)
	}
}

// renderProgram reads the number of a frame and writes a Julia set as a PNG.
const renderProgram = `import struct, sys, zlib
c, w, h = complex(-0.8, 0.17 + int(input()) / 8000), 640, 360
def depth(z):
    for n in range(64):
        z = z * z + c
        if abs(z) > 2: break
    return n
def chunk(b): return struct.pack(">I", len(b) - 4) + b + struct.pack(">I", zlib.crc32(b))
rows = b"".join(bytes([0] + [depth(complex(x - w / 2, y - h / 2) / 195) for x in range(w)]) for y in range(h))
colours = bytes(v for n in range(64) for v in (n * n // 16, n * 4, min(255, 40 + n * 6)))
sys.stdout.buffer.write(b"\x89PNG\r\n\x1a\n" + b"".join(map(chunk, [b"IHDR" + struct.pack(">IIBB3x", w, h, 8, 3), b"PLTE" + colours, b"IDAT" + zlib.compress(rows), b"IEND"])))
`

// TestScreenshots_fleet takes those of a node that starts workers of its own.
func TestScreenshots_fleet(t *testing.T) {
	dir := shotsDir(t)
	f := newFleetNode(t, "--name", "c", "--max-workers", "4", "--drain-seconds", "5")
	b := browse(t, f.URL("/#/machines"))
	shoot := func(name string) { t.Helper(); b.shoot(dir, name) }
	b.phone(false)
	b.dark(false)
	b.until(20*time.Second, "#decisions", "no change")
	var lines strings.Builder
	for i := range 400 {
		fmt.Fprintf(&lines, "{\"data\":\"%s\",\"iterations\":%d}\n", "YWJj"+fmt.Sprintf("%04d", i), 60_000_000+i*500)
	}
	f.Must(200, "POST", "/v1/jobs/batch", strings.NewReader(lines.String()), "Content-Type", "application/x-ndjson")
	is := f.state(time.Minute, "four are at work", func(is []api.Instance) bool { return len(working(is)) == 4 })
	harness.Pause(20 * time.Second)
	b.press("Drain " + is[1].ID)
	b.do(chromedp.Click("dialog[open] .danger"))
	b.until(20*time.Second, "#decisions", "drain "+is[1].ID)
	f.state(time.Minute, "the drained worker is replaced", func(now []api.Instance) bool { return len(now) == 4 && len(working(now)) == 4 })
	harness.Pause(5 * time.Second) // the new worker reports its rate
	b.until(time.Minute, "#workers", "4 cores")
	shoot("fleet-light")
}

// shotsDir is where pictures go, or the test is skipped.
func shotsDir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("WORKMANAGER_E2E_SHOTS")
	if dir == "" {
		t.Skip("measurement: takes pictures only where WORKMANAGER_E2E_SHOTS names a folder")
	}
	if !filepath.IsAbs(dir) {
		dir = jobstest.Path(dir)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// shoot takes a picture of the whole page.
func (b *tab) shoot(dir, name string) {
	b.t.Helper()
	b.do(chromedp.Evaluate[chromedp.Void](`document.activeElement?.blur(); scrollTo(0, 0)`))
	harness.Pause(300 * time.Millisecond)
	picture, err := chromedp.Run(b.ctx, chromedp.FullScreenshot(100))
	if err == nil {
		picture, err = fewColours(picture)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, name+".png"), picture, 0o644)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

// phone gives the page the width of a phone, or of a desk.
func (b *tab) phone(on bool) {
	b.t.Helper()
	if on {
		b.do(chromedp.EmulateViewport(390, 844))
	} else {
		b.do(chromedp.EmulateViewport(1280, 900))
	}
}

// fewColours makes a picture small: 256 of its most frequent colours, and for each
// other the nearest of them.
func fewColours(in []byte) ([]byte, error) {
	img, err := png.Decode(bytes.NewReader(in))
	if err != nil {
		return nil, err
	}
	at := func(x, y int) color.RGBA { return color.RGBAModel.Convert(img.At(x, y)).(color.RGBA) }
	often := map[color.RGBA]int{}
	r := img.Bounds()
	for y := r.Min.Y; y < r.Max.Y; y++ {
		for x := r.Min.X; x < r.Max.X; x++ {
			often[at(x, y)]++
		}
	}
	list := slices.SortedFunc(maps.Keys(often), func(a, b color.RGBA) int { return cmp.Compare(often[b], often[a]) })
	var palette color.Palette
	hasShade := map[[3]uint8]bool{}
	for i, c := range list {
		// Without this, the greys at the edges of letters would crowd out a rare red.
		shade := [3]uint8{c.R / 16, c.G / 16, c.B / 16}
		if i >= 64 && hasShade[shade] {
			continue
		}
		hasShade[shade] = true
		palette = append(palette, c)
	}
	palette = palette[:min(len(palette), 256)]
	out, known := image.NewPaletted(r, palette), map[color.RGBA]uint8{}
	for y := r.Min.Y; y < r.Max.Y; y++ {
		for x := r.Min.X; x < r.Max.X; x++ {
			c := at(x, y)
			i, ok := known[c]
			if !ok {
				i = uint8(palette.Index(c))
				known[c] = i
			}
			out.SetColorIndex(x, y, i)
		}
	}
	var b bytes.Buffer
	err = (&png.Encoder{CompressionLevel: png.BestCompression}).Encode(&b, out)
	return b.Bytes(), err
}
