package backup_test

import (
	"testing"

	"workmanager/jobs/store/internal/storetest"
)

func TestMain(m *testing.M) { storetest.Main(m) }
