package display

// Version formats a build's version. If the build recorded none, it adds the release number, if that is known.
func Version(version, release string) string {
	if version != "devel" || release == "" {
		return version
	}
	return version + " (release " + release + ")"
}
