package admin

func (s *Server) getConfig(r *request) (any, error) {
	return s.opts.Documents.Config(r.URL.Query().Get("key")), nil
}

func (s *Server) getRoutes(*request) (any, error) {
	answer := s.opts.Documents.Routes()
	answer.Routes = notNil(answer.Routes)
	return answer, nil
}
