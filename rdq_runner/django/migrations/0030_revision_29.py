from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0029_revision_28"),)
    operations = (InstallSchema(29),)
