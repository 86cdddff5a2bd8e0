package api

// Config is the response to GET /v1/config: the settings that the edge runs with.
type Config struct {
	File     string    `json:"file,omitempty"` // edge.yaml
	Settings []Setting `json:"settings"`       // of edge.yaml, in the order of its reference
	// NeedRestart are the changes in edge.yaml that wait for a restart, such as
	// `region: "east" -> "west"`; absent when there are none.
	NeedRestart []string `json:"need_restart,omitempty"`
	// SettingsError is the same as in [Federation].
	SettingsError string `json:"settings_error,omitempty"`
	// Documents says which documents are active, and what is wrong with newer ones.
	Documents Documents `json:"documents"`
	// Contents are those documents, by kind and name.
	Contents []DocumentSettings `json:"contents"`
}

// DocumentSettings is a document with its defaults.
type DocumentSettings struct {
	Kind     string    `json:"kind"`
	Name     string    `json:"name"`
	File     string    `json:"file"`
	Line     int       `json:"line"`
	Settings []Setting `json:"settings"` // keys as below spec
}

// Setting is a key with its effective value.
type Setting struct {
	Key string `json:"key"` // "listen.timeouts.idle"
	// Value is a string, boolean or number, or a list of them. It is null if unset or secret.
	Value any `json:"value"`
	// Source is default, file, variable (of the environment), secret (read from another file) or
	// derived (from another setting).
	Source string `json:"source"`
	Line   int    `json:"line,omitempty"` // in the file
	// From names the variable, file or other setting. For a default without a value, it describes
	// what applies instead.
	From string `json:"from,omitempty"`
}
