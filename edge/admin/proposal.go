package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"strings"

	"github.com/grayfed/grayfed/edge/api"
)

// readProposal reads a proposal that is JSON, or a form with a part for each file and the rest as
// JSON in the field "proposal". Large files take a tenth of the time that way.
func (s *Server) readProposal(r *request) (*api.Proposal, error) {
	p := new(api.Proposal)
	kind, parameters, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	if kind != api.ContentTypeForm {
		return p, s.decodeBody(r, api.MaxProposal, p)
	}
	data, err := s.readBytes(r, api.MaxProposal)
	if err != nil {
		return nil, err
	}
	var files []api.File
	var content bytes.Buffer
	for form := multipart.NewReader(bytes.NewReader(data), parameters["boundary"]); ; content.Reset() {
		part, err := form.NextRawPart()
		if err == io.EOF { //nolint:errorlint // a truncated form wraps io.EOF
			p.Files = append(p.Files, files...)
			return p, nil
		}
		if err == nil {
			_, err = content.ReadFrom(part)
		}
		if err == nil {
			_, parameters, _ = mime.ParseMediaType(part.Header.Get("Content-Disposition")) // FileName would drop the folder
			switch {
			case parameters["filename"] != "":
				files = append(files, api.File{Name: parameters["filename"], Content: content.String()})
			case parameters["name"] != "proposal" || content.Len() == 0:
				err = errors.New("it has a part that is neither a file nor the field proposal")
			default:
				if err := decodeObject(content.Bytes(), p); err != nil {
					return nil, err
				}
			}
		}
		if err != nil {
			return nil, badBody(fmt.Sprintf("the form cannot be read: %.200s", err))
		}
	}
}

// decodeBody decodes a body with nested values, and rejects unknown members. It may be empty.
func (s *Server) decodeBody(r *request, limit int64, into any) error {
	data, err := s.readBodyOf(r, limit)
	if err != nil || data == nil {
		return err
	}
	return decodeObject(data, into)
}

func decodeObject(data []byte, into any) error {
	if err := json.Unmarshal(data, new(json.RawMessage)); err != nil {
		if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
			return badBody(position(data, syntax.Offset) + ": " + syntax.Error())
		}
		return badBody(err.Error())
	}
	// The message does not quote the body, which may be a secret.
	if bytes.TrimSpace(data)[0] != '{' {
		return badBody("found another JSON value, allowed a JSON object")
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(into)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		kind, _, _ := strings.Cut(wrong.Value, " ")
		return badBody(fmt.Sprintf("%s: found a JSON %s, allowed the type that /openapi.json describes", position(data, wrong.Offset), kind))
	} else if err != nil {
		return badBody(fmt.Sprintf("%.200s", strings.TrimPrefix(err.Error(), "json: ")))
	}
	return nil
}
