package report

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Dimensions of a chart, in units of its viewBox.
const (
	chartWidth  = 1000.0
	chartLeft   = 66.0
	chartRight  = 14.0
	chartTop    = 20.0 // room for the faults' numbers
	chartBottom = 24.0
	plotHeight  = 150.0
	laneHeight  = 36.0
)

// chart is the template's data for one SVG. The template escapes all texts.
type chart struct {
	ID, Title, Description string
	Unit                   string // of the vertical axis
	Width, Height          float64
	Left, Right, Top, Base float64 // of the plot
	Xs, Ys                 []tick
	Bands                  []band
	Series                 []series
	Labels                 []label
	Lanes                  []lane
}

type tick struct {
	At   float64
	Text string
}

// PlotHeight returns the height of the plot area.
func (c chart) PlotHeight() float64 { return c.Base - c.Top }

// band marks the interval in which a fault was active.
type band struct {
	X, Width float64
	Numbers  string // of the faults that begin here; "" if an earlier band shows the number
}

// series is a line, or an area when it is Filled.
type series struct {
	Name, Class, Path string
	Filled            bool
}

type label struct {
	X, Y float64
	Text string
}

// lane is one fault's row: when it was active, affected requests, and was first
// detected.
type lane struct {
	Number          int
	Text            string
	Y, X, Width     float64
	Affected        float64 // width; 0: none or unknown
	Detected        float64 // X; 0: not detected
	TextX, TextY    float64
	End             bool // the text ends at TextX
	BarY, BarHeight float64
}

// frame returns a chart with its time axis and fault bands, but no series.
func (t *timeline) frame(id, title, unit string, height float64, faults []fault) chart {
	c := chart{
		ID: id, Title: title, Unit: unit, Width: chartWidth, Height: chartTop + height + chartBottom,
		Left: chartLeft, Right: chartWidth - chartRight, Top: chartTop, Base: chartTop + height,
	}
	step := niceStep(max(t.end.Seconds()/10, 0.1))
	for n := 0; float64(n)*step <= t.end.Seconds()*1.000001; n++ {
		at := float64(n) * step
		c.Xs = append(c.Xs, tick{t.x(time.Duration(at * float64(time.Second))), strconv.FormatFloat(at, 'f', -1, 64) + " s"})
	}
	const room = 14 // for a number
	first := 0
	for n, f := range faults {
		b := band{X: t.x(f.Begun), Numbers: strconv.Itoa(f.Number)}
		b.Width = round1(max(t.x(f.until)-b.X, 1.5))
		if n > 0 && math.Abs(b.X-c.Bands[first].X) < room {
			c.Bands[first].Numbers += ", " + b.Numbers
			b.Numbers = ""
		} else {
			first = n
		}
		c.Bands = append(c.Bands, b)
	}
	return c
}

func (t *timeline) x(at time.Duration) float64 {
	part := float64(min(max(at, 0), t.end)) / float64(t.end)
	return round1(chartLeft + part*(chartWidth-chartLeft-chartRight))
}

// middle returns the x at which a column's value is drawn.
func (t *timeline) middle(c *column) float64 {
	return t.x(c.start + min(t.width, t.end-c.start)/2)
}

// niceStep rounds up to 1, 2 or 5 times a power of ten.
func niceStep(atLeast float64) float64 {
	power := math.Pow(10, math.Floor(math.Log10(atLeast)))
	for _, factor := range []float64{1, 2, 5} {
		if factor*power >= atLeast*0.999999 {
			return factor * power
		}
	}
	return 10 * power
}

// linear sets the vertical axis from 0 to at least top.
func (c *chart) linear(top float64) (y func(float64) float64) {
	step := niceStep(max(top, 4) / 4)
	top = math.Ceil(max(top, step)/step) * step
	y = func(value float64) float64 { return c.share(value / top) }
	for n := 0; float64(n)*step <= top*1.000001; n++ {
		c.Ys = append(c.Ys, tick{y(float64(n) * step), count(int(math.Round(float64(n) * step)))})
	}
	return y
}

// logarithmic sets the vertical axis to whole powers of ten, in milliseconds.
func (c *chart) logarithmic(low, high time.Duration) (y func(time.Duration) float64) {
	milliseconds := func(d time.Duration) float64 { return float64(max(d, time.Microsecond)) / float64(time.Millisecond) }
	from, to := math.Floor(math.Log10(milliseconds(low))), math.Ceil(math.Log10(milliseconds(high)))
	to = max(to, from+1)
	y = func(d time.Duration) float64 {
		return c.share(min(max((math.Log10(milliseconds(d))-from)/(to-from), 0), 1))
	}
	for power := from; power <= to; power++ {
		value := math.Pow(10, power)
		c.Ys = append(c.Ys, tick{y(time.Duration(value * float64(time.Millisecond))), strconv.FormatFloat(value, 'f', -1, 64)})
	}
	return y
}

// segments returns the runs of consecutive columns for which shown is true.
func (t *timeline) segments(shown func(*column) bool) [][]*column {
	var all [][]*column
	for n := range t.all {
		if !shown(&t.all[n]) {
			continue
		}
		if n == 0 || !shown(&t.all[n-1]) {
			all = append(all, nil)
		}
		all[len(all)-1] = append(all[len(all)-1], &t.all[n])
	}
	return all
}

func point(x, y float64) string { return short(x) + " " + short(y) }

func (t *timeline) points(columns []*column, y func(*column) float64) (points []string) {
	for _, c := range columns {
		points = append(points, point(t.middle(c), y(c)))
	}
	return points
}

// line returns the SVG path of y over the columns that are shown.
func (t *timeline) line(y func(*column) float64, shown func(*column) bool) (path string) {
	for _, columns := range t.segments(shown) {
		path += "M" + strings.Join(t.points(columns, y), "L")
		if len(columns) == 1 { // a single point would be invisible
			path += "L" + point(round1(t.middle(columns[0])+1), y(columns[0]))
		}
	}
	return path
}

// area returns the SVG path of the area between low and high over the columns that are shown.
func (t *timeline) area(low, high func(*column) float64, shown func(*column) bool) (path string) {
	for _, columns := range t.segments(shown) {
		first, last := columns[0], columns[len(columns)-1]
		outline := func(y func(*column) float64) []string {
			return slices.Concat([]string{point(t.x(first.start), y(first))}, t.points(columns, y), []string{point(t.x(last.start+t.width), y(last))})
		}
		bottom := outline(low)
		slices.Reverse(bottom)
		path += "M" + strings.Join(append(outline(high), bottom...), "L") + "Z"
	}
	return path
}

func round1(v float64) float64 { return math.Round(v*10) / 10 }

func short(v float64) string { return strconv.FormatFloat(v, 'f', -1, 64) }
