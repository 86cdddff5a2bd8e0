package simulation

import (
	"fmt"
	"strings"
)

// Row holds the results of one scenario, by router. The first router is compared with the
// others.
type Row struct {
	Scenario string
	Figures  []Figures
}

var columns = []struct {
	name  string
	value func(*Figures) int
}{
	{"requests lost", func(f *Figures) int { return f.Lost }},
	{"outside their zone", func(f *Figures) int { return f.Outside }},
	{"users changed version", func(f *Figures) int { return f.Changed }},
	{"sessions moved", func(f *Figures) int { return f.Moved }},
	{"healthy ejected", func(f *Figures) int { return f.Ejected }},
}

// Verdict is how the first router did in a row.
type Verdict string

// The verdicts.
const (
	Better Verdict = "better" // than every other
	Equal  Verdict = "equal"
	Worse  Verdict = "worse" // than one of the others
)

// Verdict compares the first router with the others. If it is worse, reason names the
// column. A router is never worse than one that loses more requests, because dropping
// requests also lowers the other figures.
func (r *Row) Verdict() (v Verdict, reason string) {
	first, v := &r.Figures[0], Better
	for n := range r.Figures[1:] {
		other := &r.Figures[n+1]
		if column := worse(first, other); column != "" {
			return Worse, column
		}
		if worse(other, first) == "" {
			v = Equal
		}
	}
	return v, ""
}

// worse returns the first column in which a did worse than b, or "".
func worse(a, b *Figures) string {
	if b.Lost > a.Lost {
		return ""
	}
	for _, column := range columns {
		if significantlyMore(column.value(a), column.value(b)) {
			return column.name
		}
	}
	return ""
}

// significantlyMore reports whether a exceeds b by two standard deviations of their
// difference. It must also exceed b by a quarter, because one event can move all sessions
// of an instance.
func significantlyMore(a, b int) bool { return 4*a > 5*b && (a-b)*(a-b) > 4*(a+b) }

// Table formats rows as text, with the routers' names as headings.
func Table(routers []string, rows []Row) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-34s%9s", "", "")
	for _, column := range columns {
		fmt.Fprintf(&b, "  %*s", 8*len(routers), column.name)
	}
	fmt.Fprintf(&b, "\n%-34s%9s", "", "requests")
	for range columns {
		b.WriteString("  ")
		for _, router := range routers {
			fmt.Fprintf(&b, "%8s", router)
		}
	}
	fmt.Fprintf(&b, "  %s is", routers[0])
	for i := range rows {
		row := &rows[i]
		fmt.Fprintf(&b, "\n%-34s%9d", row.Scenario, row.Figures[0].Requests)
		for _, column := range columns {
			b.WriteString("  ")
			for n := range row.Figures {
				fmt.Fprintf(&b, "%8d", column.value(&row.Figures[n]))
			}
		}
		verdict, _ := row.Verdict()
		fmt.Fprintf(&b, "  %s", verdict)
	}
	b.WriteByte('\n')
	return b.String()
}
