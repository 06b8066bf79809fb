from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0043_revision_42"),)
    operations = (InstallSchema(43),)
